package settings

// AllowsBaseBackupForRewind reports whether the settings allow a base backup in place of pg_rewind. They do not if they
// prefer another replica creation method, whose cost is unknown.
func (c *Config) AllowsBaseBackupForRewind() bool {
	methods := c.Settings.Methods
	first := methods.Named(methods.Order)[0]
	return !c.Settings.RewindInPlace && first.Name == "basebackup" && first.Command() == ""
}
