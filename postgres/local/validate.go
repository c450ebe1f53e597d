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

	"github.com/pgregent/pgregent/internal/sys/logqueue"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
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

// forbiddenOptions returns, by program, the options that conflict with those that this package passes.
func forbiddenOptions() map[string][]string {
	return map[string][]string{
		"initdb": {"pgdata", "nosync", "no-sync", "pwfile", "pwprompt", "username", "sync-only", "version", "help"},
		"pg_basebackup": {"pgdata", "format", "wal-method", "xlog-method", "gzip", "version", "help", "dbname",
			"host", "port", "username", "password", "no-password", "target"},
		"pg_rewind": {"target-pgdata", "source-pgdata", "source-server", "write-recovery-conf", "dry-run",
			"restore-target-wal", "config-file", "no-ensure-shutdown", "version", "help"},
	}
}

// CheckOption returns an error if Config may not contain the option, "name" or "name=value", for initdb, pg_basebackup
// or pg_rewind.
func CheckOption(program, option string) error {
	option = strings.TrimPrefix(option, "--")
	name, value, _ := strings.Cut(option, "=")
	switch {
	case name == "" || strings.HasPrefix(name, "-") || strings.ContainsAny(name, " \t\x00"):
		return fmt.Errorf("%q: expected the long name of an option without dashes, or name=value", option)
	case slices.Contains(forbiddenOptions()[program], name):
		return fmt.Errorf("%q, which pgregent sets itself: remove it", name)
	case program == "pg_basebackup" && name == "compress" && !strings.HasPrefix(value, "server-"):
		return fmt.Errorf("compress=%q: a plain-format backup supports only server-side compression, such as compress=server-gzip",
			value)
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
			if err := CheckOption(of.program, option); err != nil {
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
	hosts, port, err := splitListen(c.Listen)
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
	if _, _, err := splitHostPort(c.Connect); err != nil {
		return fmt.Errorf("Config.Connect is %q: %w", c.Connect, err)
	}
	return nil
}

// ListenPort returns the port of a Config.Listen value, or 0 if the value is invalid.
func ListenPort(listen string) int {
	_, port, _ := splitListen(listen)
	return port
}

// DefaultConnectAddress returns the Config.Connect that Patroni derives from a Config.Listen value, or "" if the value is
// invalid. For a wildcard address the host is localhost, which other machines cannot use.
func DefaultConnectAddress(listen string) string {
	hosts, port, err := splitListen(listen)
	if err != nil || len(hosts) == 0 {
		return ""
	}
	return net.JoinHostPort(pgclient.LocalHost(hosts), strconv.Itoa(port))
}

// splitListen parses "host,host:port". An IPv6 address must be in brackets or have no port.
func splitListen(s string) (hosts []string, port int, err error) {
	list, portText := s, "5432"
	if i := strings.LastIndexByte(s, ':'); i >= 0 && !strings.HasSuffix(s, "]") &&
		(strings.Count(s, ":") == 1 || s[max(i-1, 0)] == ']' || strings.ContainsAny(s, ",")) {
		list, portText = s[:i], s[i+1:]
	}
	if port, err = parsePort(portText); err != nil {
		return nil, 0, err
	}
	for host := range strings.SplitSeq(list, ",") {
		host = strings.Trim(strings.TrimSpace(host), "[]")
		if host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts, port, nil
}

// splitHostPort parses "host:port".
func splitHostPort(s string) (host string, port int, err error) {
	host, portText, err := net.SplitHostPort(s)
	if err != nil {
		return "", 0, fmt.Errorf("expected host:port: %w", err)
	}
	port, err = parsePort(portText)
	return host, port, err
}

func parsePort(text string) (int, error) {
	port, err := strconv.Atoi(text)
	if err != nil || port < 1 || port > 65535 {
		return 0, fmt.Errorf("invalid port %q: expected a number from 1 to 65535", text)
	}
	return port, nil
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
	return pgclient.LocalHost(hosts)
}
