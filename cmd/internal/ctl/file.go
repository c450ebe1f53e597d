package ctl

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/pgregent/pgregent/cmd/internal/config"
)

// configFile is the file that a command reads. One that somebody named need not exist, which is a mistake then. Without
// a name it is patronictl's own, or that of the only member of this machine; empty: there is none, and the environment
// has to say all.
func (a *app) configFile() string {
	if named := cmp.Or(a.file, a.env("PATRONICTL_CONFIG_FILE")); named != "" {
		return named
	}
	dir := a.env("XDG_CONFIG_HOME")
	if home := a.env("HOME"); dir == "" && home != "" {
		dir = home + "/.config"
	}
	if own := dir + "/patroni/patronictl.yaml"; dir != "" && exists(own) {
		return own
	}
	if _, _, err := config.LoadTool("", a.url, a.Environ); err == nil {
		return ""
	}
	members, _ := filepath.Glob(a.Members) // what cannot be read is not there
	members = slices.DeleteFunc(members, func(f string) bool { return filepath.Base(f) == "example.yml" })
	if len(members) != 1 {
		return ""
	}
	return members[0]
}
