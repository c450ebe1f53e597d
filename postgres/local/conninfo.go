package local

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// keyword is one entry of a libpq connection string.
type keyword struct{ name, value string }

// conninfo is a list of connection keywords, in the order in which Patroni writes them.
type conninfo []keyword

// String returns the connection string without empty values. It escapes quotes, backslashes and all whitespace, which
// would otherwise let a host from the DCS add keywords.
func (c conninfo) String() string {
	escape := strings.NewReplacer(`\`, `\\`, `'`, `\'`, ` `, `\ `,
		"\t", "\\\t", "\n", "\\\n", "\v", "\\\v", "\f", "\\\f", "\r", "\\\r")
	var pairs []string
	for _, k := range c {
		if k.value != "" {
			pairs = append(pairs, k.name+"="+escape.Replace(k.value))
		}
	}
	return strings.Join(pairs, " ")
}

// connInfo returns the connection string for an account at host and port, without the password. passfile may be empty.
func (s *Server) connInfo(a Credentials, host string, port int, passfile string) conninfo {
	c := conninfo{
		{"dbname", s.cfg.Database}, {"user", a.Username}, {"passfile", passfile},
		{"host", host}, {"port", strconv.Itoa(port)},
		{"sslmode", cmp.Or(a.SSLMode, "prefer")}, {"sslcert", a.SSLCert}, {"sslkey", a.SSLKey},
		{"sslpassword", a.SSLPassword}, {"sslrootcert", a.SSLRootCert}, {"sslcrl", a.SSLCRL},
		{"sslcrldir", a.SSLCRLDir},
		{"application_name", postgres.ApplicationName(s.cfg.Name)}, {"krbsrvname", s.cfg.KerberosService},
		{"gssencmode", cmp.Or(a.GSSEncMode, "prefer")}, {"channel_binding", cmp.Or(a.ChannelBinding, "prefer")},
	}
	if s.version >= 17 { // libpq has the same version as the server
		c = append(c, keyword{"sslnegotiation", cmp.Or(a.SSLNegotiation, "postgres")})
	}
	if strings.Contains(host, ",") {
		c = append(c, keyword{"target_session_attrs", "read-write"})
	}
	return c
}

// scriptConnInfo returns the connection string for a user script. As in Patroni, it omits defaults.
func (s *Server) scriptConnInfo(a Credentials, host string, port int) string {
	given := map[string]string{"sslmode": a.SSLMode, "gssencmode": a.GSSEncMode, "channel_binding": a.ChannelBinding,
		"sslnegotiation": a.SSLNegotiation, "application_name": ""}
	return slices.DeleteFunc(s.connInfo(a, host, port, ""), func(k keyword) bool {
		value, ours := given[k.name]
		return ours && value == ""
	}).String()
}

// scriptPassFile prepares a password file for a user script. Unlike for a PostgreSQL tool, it sets no connect timeout.
func (s *Server) scriptPassFile(a Credentials, host string, port int) (env []string, remove func(), err error) {
	env, remove, err = s.toolPassFile(a, host, port)
	return slices.DeleteFunc(env, func(kv string) bool { return kv == connectTimeoutEnv }), remove, err
}

// keywordValue matches one keyword and its optionally quoted value in a connection string.
var keywordValue = regexp.MustCompile(`(?s)(\w+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s\\]|\\.)*))`)

var escaped = regexp.MustCompile(`(?s)\\(.)`)

// parseHostPort returns the host and port of a connection string. The rest must not be exposed, because it may contain a
// password (hazard E2).
func parseHostPort(conninfo string) (host string, port int) {
	port = 5432
	for _, pair := range keywordValue.FindAllStringSubmatch(conninfo, -1) {
		value := escaped.ReplaceAllString(pair[2]+pair[3], "$1")
		switch pair[1] {
		case "host":
			host = value
		case "port":
			port, _ = strconv.Atoi(value)
		}
	}
	return host, port
}

// passLines returns the password file lines for an account at the given hosts. A socket directory also gets a line for
// localhost, which libpq looks up for the default directory.
func passLines(a Credentials, port int, hosts ...string) []string {
	if a.Password == "" {
		return nil
	}
	escape := strings.NewReplacer(`\`, `\\`, `:`, `\:`)
	var lines []string
	add := func(host string) {
		line := strings.Join([]string{escape.Replace(host), strconv.Itoa(port), "*", escape.Replace(a.Username),
			escape.Replace(a.Password)}, ":")
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	for _, host := range strings.Split(strings.Join(hosts, ","), ",") {
		add(host)
		if strings.HasPrefix(host, "/") || host == "" {
			add("localhost")
		}
	}
	return lines
}

// connectTimeoutEnv limits how long a tool waits for an unreachable server.
const connectTimeoutEnv = "PGCONNECT_TIMEOUT=5"

// toolPassFile writes a private password file in StateDir for one run of a tool. env points to it, and remove deletes it.
// Tools do not share the WAL receiver's file, because they may connect to a different server at the same time.
func (s *Server) toolPassFile(a Credentials, host string, port int) (env []string, remove func(), err error) {
	path, remove, err := s.secretFile(strings.Join(passLines(a, port, host), "\n") + "\n")
	env = []string{"PGPASSFILE=" + path, connectTimeoutEnv}
	if s.cfg.KerberosService != "" {
		env = append(env, "PGKRBSRVNAME="+s.cfg.KerberosService)
	}
	return env, remove, err
}

// secretFile creates a file in StateDir that only the owner can read. If remove is never called, removeStalePassFiles
// deletes it.
func (s *Server) secretFile(content string) (path string, remove func(), err error) {
	name := "pgpass-" + rand.Text()
	path = filepath.Join(s.cfg.StateDir, name)
	return path, func() { _ = os.Remove(path) }, s.writeStateFile(name, []byte(content))
}

// removeStalePassFiles deletes the temporary password files left by a killed agent.
func (s *Server) removeStalePassFiles() {
	left, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(s.cfg.StateDir), "*pgpass-*"))
	for _, path := range left {
		_ = os.Remove(path) // the next call tries again
	}
}
