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
)

// keyword is one entry of a libpq connection string.
type keyword struct{ name, value string }

// conninfo is a connection string in parts, in the order in which Patroni writes them (reference section 7).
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

// login makes the connection string of an account for a server at host and port. It holds no password; passfile may be
// empty.
func (s *Server) login(a Credentials, host string, port int, passfile string) conninfo {
	c := conninfo{
		{"dbname", s.cfg.Database}, {"user", a.Username}, {"passfile", passfile},
		{"host", host}, {"port", strconv.Itoa(port)},
		{"sslmode", cmp.Or(a.SSLMode, "prefer")}, {"sslcert", a.SSLCert}, {"sslkey", a.SSLKey},
		{"sslpassword", a.SSLPassword}, {"sslrootcert", a.SSLRootCert}, {"sslcrl", a.SSLCRL},
		{"sslcrldir", a.SSLCRLDir},
		{"application_name", postgres.ApplicationName(s.cfg.Name)}, {"krbsrvname", s.cfg.KerberosService},
		{"gssencmode", cmp.Or(a.GSSEncMode, "prefer")}, {"channel_binding", cmp.Or(a.ChannelBinding, "prefer")},
	}
	if s.version >= 17 { // libpq is of the same version
		c = append(c, keyword{"sslnegotiation", cmp.Or(a.SSLNegotiation, "postgres")})
	}
	if strings.Contains(host, ",") {
		c = append(c, keyword{"target_session_attrs", "read-write"})
	}
	return c
}

// scriptLogin is the connection string that an operator's script gets: as Patroni writes it, with what is configured
// and nothing else.
func (s *Server) scriptLogin(a Credentials, host string, port int) string {
	given := map[string]string{"sslmode": a.SSLMode, "gssencmode": a.GSSEncMode, "channel_binding": a.ChannelBinding,
		"sslnegotiation": a.SSLNegotiation, "application_name": ""}
	return slices.DeleteFunc(s.login(a, host, port, ""), func(k keyword) bool {
		value, ours := given[k.name]
		return ours && value == ""
	}).String()
}

// scriptPass is toolPass for an operator's script, which may take its time to connect.
func (s *Server) scriptPass(a Credentials, host string, port int) (env []string, remove func(), err error) {
	env, remove, err = s.toolPass(a, host, port)
	return slices.DeleteFunc(env, func(kv string) bool { return kv == toolConnects }), remove, err
}

// keywordValue finds the pairs of a connection string, whose values may be in quotes.
var keywordValue = regexp.MustCompile(`(?s)(\w+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s\\]|\\.)*))`)

var escaped = regexp.MustCompile(`(?s)\\(.)`)

// pointsTo is where a connection string leads. Nothing else of it is to be shown: it may hold a password (hazard E2).
func pointsTo(conninfo string) (host string, port int) {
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

// passLines makes the lines of a password file for an account at the given hosts. A host that is a folder of unix
// sockets also gets a line for localhost, which is what libpq looks up for the default folder.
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

// toolConnects limits how long a tool waits for a server that does not answer.
const toolConnects = "PGCONNECT_TIMEOUT=5"

// toolPass writes a password file for one run of a tool, in StateDir, which only the owner may enter. The returned
// environment points to it; remove deletes it. Tools do not share the server's password file, because the two may log
// in to different servers at one time.
func (s *Server) toolPass(a Credentials, host string, port int) (env []string, remove func(), err error) {
	path, remove, err := s.secretFile(strings.Join(passLines(a, port, host), "\n") + "\n")
	env = []string{"PGPASSFILE=" + path, toolConnects}
	if s.cfg.KerberosService != "" {
		env = append(env, "PGKRBSRVNAME="+s.cfg.KerberosService)
	}
	return env, remove, err
}

// secretFile makes a file in StateDir that only the owner reads. What is left when remove is not called is removed by
// removeLeftPasses.
func (s *Server) secretFile(content string) (path string, remove func(), err error) {
	name := "pgpass-" + rand.Text()
	path = filepath.Join(s.cfg.StateDir, name)
	return path, func() { _ = os.Remove(path) }, s.keep(name, []byte(content))
}

// removeLeftPasses deletes password files of tools that an earlier process left when it was killed.
func (s *Server) removeLeftPasses() {
	left, _ := filepath.Glob(filepath.Join(globEscape(s.cfg.StateDir), "*pgpass-*"))
	for _, path := range left {
		_ = os.Remove(path) // the next call tries again
	}
}
