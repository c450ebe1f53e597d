package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/security/pki"
)

// Directories of a member that root creates without --dir. The systemd unit pgregent@NAME reads NAME.yml.
const (
	systemConfigDir = "/etc/pgregent"
	systemStateDir  = "/var/lib/pgregent"
)

// configFileName is the name of the configuration file if it is in the member's directory.
const configFileName = "pgregent.yml"

// layout holds the absolute paths of a member's files.
type layout struct {
	dir        string
	dataDir    string
	configFile string
	system     bool // the member uses the system's directories
}

func newLayout(o Options, isRoot bool) (l layout, err error) {
	switch {
	case o.Dir != "":
		l.dir = o.Dir
	case isRoot && o.Name == "example":
		return l, errors.New("the name example is that of the sample configuration file; choose another with --name")
	case isRoot:
		l.dir = filepath.Join(systemStateDir, o.Name)
		l.system = true
	case userStateDir() == "":
		return l, errors.New("HOME is not set; choose the member's directory with --dir")
	default:
		l.dir = filepath.Join(userStateDir(), o.Name)
	}
	if l.dir, err = filepath.Abs(l.dir); err != nil {
		return l, err
	}
	l.configFile = filepath.Join(l.dir, configFileName)
	if l.system {
		l.configFile = filepath.Join(systemConfigDir, o.Name+".yml")
	}
	l.dataDir, err = filepath.Abs(cmp.Or(o.DataDir, filepath.Join(l.dir, "data")))
	if err == nil && strings.HasPrefix(l.dir+"/", l.dataDir+"/") {
		err = fmt.Errorf("the member's directory %s is inside the data directory, which is copied to other members and "+
			"may be replaced; choose another with --dir", l.dir)
	}
	return l, err
}

func (l layout) pkiDir() pki.Dir { return pki.Dir(filepath.Join(l.dir, "pki")) }
func (l layout) etcdDir() string { return filepath.Join(l.dir, "etcd") }

// stateDir returns the agent's state directory. It is the default one unless the data directory is elsewhere.
func (l layout) stateDir() string { return filepath.Join(l.dir, "data.pgregent") }

// userStateDir returns the parent of the members' directories for a user other than root, or "" if there is no home
// directory.
func userStateDir() string {
	if dir := os.Getenv("XDG_STATE_HOME"); dir != "" {
		return filepath.Join(dir, "pgregent")
	}
	if home := os.Getenv("HOME"); home != "" {
		return filepath.Join(home, ".local", "state", "pgregent")
	}
	return ""
}

// UserConfigGlob returns a pattern that matches the configuration files that init and join write for a user other than
// root, or "" if there is no home directory.
func UserConfigGlob() string {
	if userStateDir() == "" {
		return ""
	}
	return filepath.Join(userStateDir(), "*", configFileName)
}

// isEmptyDir reports whether dir is missing, empty, or the root of an empty file system.
func isEmptyDir(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("check whether the directory %s is empty: %w", dir, err)
	}
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" }), nil
}
