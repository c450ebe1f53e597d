package local

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/localconfig"
	"github.com/pgregent/pgregent/internal/sys/logqueue"
)

// validatedWithDefaults validates the configuration without running any program, and fills in the defaults.
func (c Config) validatedWithDefaults() (Config, error) {
	c.Log = logqueue.New(c.Log)
	if c.Now == nil {
		c.Now = timeSinceBoot
	}
	c.Database = cmp.Or(c.Database, "postgres")
	c.ConfigBaseName = cmp.Or(c.ConfigBaseName, "postgresql")
	c.VerifyBackup = cmp.Or(c.VerifyBackup, "sizes")
	checks := []func(*Config) error{checkConfigNames, resolveAndCheckPaths, checkAccounts, checkOptions, checkAddresses}
	for _, check := range checks {
		if err := check(&c); err != nil {
			return c, fmt.Errorf("local: %w", err)
		}
	}
	return c, nil
}

func checkConfigNames(c *Config) error {
	if c.Name == "" {
		return errors.New("Config.Name is empty: set a member name that is unique in the cluster")
	}
	if c.Scope == "" {
		return errors.New("Config.Scope is empty: set the cluster name")
	}
	for field, value := range map[string]string{"Name": c.Name, "Scope": c.Scope, "Database": c.Database} {
		if i := strings.IndexFunc(value, func(r rune) bool { return r < ' ' || r == 0x7f }); i >= 0 {
			return fmt.Errorf("%s has a control character at byte %d: remove it", field, i)
		}
	}
	if strings.ContainsAny(c.ConfigBaseName, "/\x00") {
		return fmt.Errorf("ConfigBaseName is %q: use a file name without a directory", c.ConfigBaseName)
	}
	if !slices.Contains([]string{"sizes", "checksums", "off"}, c.VerifyBackup) {
		return fmt.Errorf("VerifyBackup is %q: expected sizes, checksums or off", c.VerifyBackup)
	}
	return nil
}

// resolveAndCheckPaths makes every path absolute and follows a symbolic link at DataDir, so that renaming replaces the
// directory and not the link to it (hazard D8).
func resolveAndCheckPaths(c *Config) error {
	if c.DataDir == "" {
		return errors.New("DataDir is empty: set the absolute path of the data directory")
	}
	if !filepath.IsAbs(c.DataDir) {
		return fmt.Errorf("DataDir is %q: use an absolute path", c.DataDir)
	}
	c.DataDir = filepath.Clean(c.DataDir)
	if c.DataDir == "/" {
		return errors.New("DataDir is /: use a dedicated directory")
	}
	given := c.DataDir
	if real, err := filepath.EvalSymlinks(c.DataDir); err == nil {
		c.DataDir = real
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("DataDir %s: %w", c.DataDir, err)
	}
	c.ConfigDir = cmp.Or(c.ConfigDir, given)
	if filepath.Clean(c.ConfigDir) == given {
		c.ConfigDir = c.DataDir
	}
	c.StateDir = cmp.Or(c.StateDir, c.DataDir+".pgregent")
	c.ServerLog = cmp.Or(c.ServerLog, filepath.Join(c.StateDir, "postgresql.log"))
	c.PGPass = cmp.Or(c.PGPass, filepath.Join(c.StateDir, "pgpass"))
	for field, path := range map[string]*string{"ConfigDir": &c.ConfigDir, "StateDir": &c.StateDir, "PGPass": &c.PGPass,
		"ServerLog": &c.ServerLog, "BinDir": &c.BinDir} {
		if *path == "" {
			continue
		}
		if !filepath.IsAbs(*path) {
			return fmt.Errorf("%s is %q: use an absolute path", field, *path)
		}
		*path = filepath.Clean(*path)
	}
	if isWithinDir(c.StateDir, c.DataDir) {
		return fmt.Errorf("StateDir %s is inside DataDir, where a rewind or a clone would destroy it: move it out of the data directory",
			c.StateDir)
	}
	if isWithinDir(c.PGPass, c.DataDir) {
		return fmt.Errorf("PGPass %s is inside DataDir, where base backups would include the passwords: "+
			"move it out of the data directory",
			c.PGPass)
	}
	info, err := os.Stat(c.PGPass)
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("PGPass %s is not a regular file: set it to the path of a file", c.PGPass)
	}
	return nil
}

// isWithinDir reports whether path is dir or below it.
func isWithinDir(path, dir string) bool {
	return path == dir || strings.HasPrefix(path, dir+string(filepath.Separator))
}

func checkAccounts(c *Config) error {
	if c.Rewind.Username == "" && c.Rewind != (Credentials{}) {
		return errors.New("Rewind.Username is empty, but other Rewind fields are set: set it, or omit Rewind to use the superuser")
	}
	accounts := map[string]Credentials{"Superuser": c.Superuser, "Replication": c.Replication}
	if c.Rewind.Username == "" {
		c.Rewind = c.Superuser
	} else {
		accounts["Rewind"] = c.Rewind
	}
	for field, a := range accounts {
		switch {
		case a.Username == "":
			return fmt.Errorf("%s.Username is empty: set the user name", field)
		case a.NoPassword && a.Password != "":
			return fmt.Errorf("%s has both Password and NoPassword: set only one", field)
		case a.Password == "" && !a.NoPassword && a.SSLCert == "":
			return fmt.Errorf("%s.Password is empty: set it, or set NoPassword if the server authenticates this user without a password", field)
		case strings.ContainsAny(a.Username+a.Password, "\x00\n\r"):
			return fmt.Errorf("%s has a line break or NUL byte in its user name or password, which a password file cannot store", field)
		}
	}
	if c.Superuser.Username == c.Replication.Username && c.Superuser.Password != c.Replication.Password {
		return fmt.Errorf("Config.Superuser and Replication are both user %q with different passwords: "+
			"use the same password or two users", c.Superuser.Username)
	}
	if c.Rewind.Username == c.Superuser.Username && c.Rewind.Password != c.Superuser.Password ||
		c.Rewind.Username == c.Replication.Username && c.Rewind.Password != c.Replication.Password {
		return fmt.Errorf("Config.Rewind is user %q, which is also configured with a different password: "+
			"use the same password or two users", c.Rewind.Username)
	}
	return nil
}

func checkOptions(c *Config) error {
	for _, of := range []struct {
		field, program string
		given          *[]string
	}{{"InitdbOptions", "initdb", &c.InitdbOptions}, {"BasebackupOptions", "pg_basebackup", &c.BasebackupOptions},
		{"RewindOptions", "pg_rewind", &c.RewindOptions}} {
		var args []string
		for _, option := range *of.given {
			if err := localconfig.CheckOption(of.program, option); err != nil {
				return fmt.Errorf("%s has %w", of.field, err)
			}
			args = append(args, "--"+strings.TrimPrefix(option, "--"))
		}
		*of.given = args
	}
	return nil
}

func checkAddresses(c *Config) error {
	if c.Listen == "" {
		return errors.New("Config.Listen is empty: set it to host:port")
	}
	hosts, port, err := localconfig.SplitListen(c.Listen)
	if err != nil {
		return fmt.Errorf("Config.Listen is %q: %w", c.Listen, err)
	}
	if len(hosts) == 0 {
		return fmt.Errorf("Config.Listen is %q: specify at least one host, or * for all addresses", c.Listen)
	}
	if _, err := strconv.Atoi(c.Listen); err == nil {
		return fmt.Errorf("Config.Listen is %q, which has no host: expected host:port", c.Listen)
	}
	if c.Connect == "" {
		host := advertisedHost(hosts)
		if host == "" {
			return fmt.Errorf("Config.Listen is %q, which has no address that other members can connect to: "+
				"set Config.Connect to this machine's address, such as 10.0.0.5:%d", c.Listen, port)
		}
		c.Connect = net.JoinHostPort(host, strconv.Itoa(port))
	}
	if _, _, err := localconfig.SplitHostPort(c.Connect); err != nil {
		return fmt.Errorf("Config.Connect is %q: %w", c.Connect, err)
	}
	return nil
}

// advertisedHost returns the host at which other members reach the server: the first address that is neither loopback
// nor a wildcard. Failing that, it returns "" if there is a wildcard, and otherwise the loopback address, which suits a
// cluster on one machine.
func advertisedHost(hosts []string) string {
	all := false
	for _, h := range hosts {
		switch at, err := netip.ParseAddr(h); {
		case h == "*" || err == nil && at.IsUnspecified():
			all = true
		case !strings.EqualFold(h, "localhost") && !at.IsLoopback():
			return h
		}
	}
	if all {
		return ""
	}
	return localconfig.LocalHost(hosts)
}
