package events

// translateLegacyName translates a reason code or phase name that an older build recorded.
func translateLegacyName(name string) string {
	switch name {
	case "taking":
		return "acquiring"
	case "unfit":
		return "ineligible-leader"
	case "not-answering":
		return "unresponsive"
	case "guard-silent":
		return "guard-unresponsive"
	case "store-silent":
		return "dcs-unreachable"
	case "failsafe-promised":
		return "failsafe-granted"
	case "restart-asked":
		return "restart-requested"
	case "measure wal":
		return "find WAL end"
	case "stop receiving":
		return "disconnect"
	case "look":
		return "observe"
	case "rest":
		return "finish-shutdown"
	case "set-aside":
		return "preserve-wal"
	}
	return name
}
