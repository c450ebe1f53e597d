package ctl

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/configfile"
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
	if _, err := a.loadConfig("", ""); err == nil {
		return ""
	}
	return a.SoleLocalMemberConfigFile()
}

// readConfigFile calls read with the result of configFile, and adds advice if the file is missing.
func (a *app) readConfigFile(read func(file string) error) error {
	file := a.configFile()
	if file != "" && !fileExists(file) {
		return fmt.Errorf("Provided config file %s not existing or no read rights. Check the -c/--config-file parameter", file)
	}
	err := read(file)
	if members := a.localMemberConfigFiles(); err != nil && file == "" && len(members) > 1 {
		return fmt.Errorf("this machine has the files of several members (%s); name one with -c, or delete that of a removed member",
			strings.Join(members, ", "))
	}
	if err != nil && file == "" {
		return fmt.Errorf("no cluster found: set %s, name a file with -c or PATRONICTL_CONFIG_FILE, or run this as root or postgres "+
			"on a machine with exactly one member (%w)", tokenVariable, err)
	}
	return err
}

// loadConfig loads a configuration file for the named cluster. An empty name selects the configured cluster.
func (a *app) loadConfig(file, name string) (*config.Config, error) {
	return config.LoadForCLI(file, configfile.ClientOptions{Environ: a.Environ, Scope: name, DCSURL: a.dcsURL,
		CustomSections: a.CustomSections})
}

// SoleLocalMemberConfigFile returns the configuration file of the only member on this machine, or "" if there is none
// or several.
func (e Env) SoleLocalMemberConfigFile() string {
	if members := e.localMemberConfigFiles(); len(members) == 1 {
		return members[0]
	}
	return ""
}

func (e Env) localMemberConfigFiles() []string {
	members, _ := filepath.Glob(e.UserConfigGlob)
	if len(members) == 0 {
		members, _ = filepath.Glob(e.MemberConfigGlob) // unreadable directories are skipped
	}
	return slices.DeleteFunc(members, func(f string) bool { return filepath.Base(f) == "example.yml" })
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return path != "" && err == nil
}
