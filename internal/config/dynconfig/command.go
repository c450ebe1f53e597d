package dynconfig

import (
	"strconv"
	"strings"
)

// BoolAsShellCommand returns the shell command "true" or "false" if the PostgreSQL parameter name takes a command and v is
// a boolean. YAML reads `archive_command: true` as a boolean, and the usual spelling "on" is not a command.
func BoolAsShellCommand(name string, v any) (command string, ok bool) {
	b, isBool := v.(bool)
	if !isBool || !strings.HasSuffix(strings.ToLower(name), "_command") {
		return "", false
	}
	return strconv.FormatBool(b), true
}
