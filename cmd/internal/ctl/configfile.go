package ctl

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/pgregent/pgregent/cmd/internal/config"
)

// configFile returns the configuration file to read. An explicitly named file is returned even if it does not exist.
// The default is patronictl's own file, or else the file of the only member on this machine. An empty result means that
// the configuration must come from the environment.
func (a *app) configFile() string {
	if named := cmp.Or(a.configPath, a.getenv("PATRONICTL_CONFIG_FILE")); named != "" {
		return named
	}
	dir := a.getenv("XDG_CONFIG_HOME")
	if home := a.getenv("HOME"); dir == "" && home != "" {
		dir = home + "/.config"
	}
	if own := dir + "/patroni/patronictl.yaml"; dir != "" && fileExists(own) {
		return own
	}
	if _, _, err := config.LoadForCLI("", a.dcsURL, a.Environ, a.CustomSections...); err == nil {
		return ""
	}
	return a.OnlyMemberFile()
}

// OnlyMemberFile returns the configuration file of the only member on this machine, or "" if there is none or several.
func (e Env) OnlyMemberFile() string {
	members, _ := filepath.Glob(e.UserConfigGlob)
	if len(members) == 0 {
		members, _ = filepath.Glob(e.MemberConfigGlob) // unreadable directories are skipped
	}
	members = slices.DeleteFunc(members, func(f string) bool { return filepath.Base(f) == "example.yml" })
	if len(members) != 1 {
		return ""
	}
	return members[0]
}
