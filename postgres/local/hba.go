package local

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// hbaLogin describes a login by one of the cluster's own accounts.
type hbaLogin struct {
	user     string
	database string     // empty: replication
	from     netip.Addr // invalid: through a Unix socket
}

// checkHBALockout returns a reason if hba would lock out the agent or a connected replica, which would notice only on
// reconnecting. When in doubt it returns "" and leaves the decision to PostgreSQL.
func (s *Server) checkHBALockout(hba string) string {
	var here []netip.Addr // the zero address stands for a Unix socket
	switch host := localHost(s.hosts); {
	case s.cfg.UseUnixSocket:
		here = []netip.Addr{{}}
	case host == "localhost":
		here = []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}
	default:
		if a, err := netip.ParseAddr(host); err == nil {
			here = []netip.Addr{a}
		}
	}
	enters := func(from netip.Addr) bool {
		return hbaAllows(hba, hbaLogin{user: s.credentials(superuser).Username, database: s.cfg.Database, from: from})
	}
	if len(here) > 0 && !slices.ContainsFunc(here, enters) {
		return fmt.Sprintf("pg_hba.conf has no entry that allows the agent to connect as user %s from this host",
			s.credentials(superuser).Username)
	}
	s.mu.Lock()
	replicas := s.replicas
	s.mu.Unlock()
	for _, text := range replicas {
		a, err := netip.ParseAddr(text)
		if err == nil && !hbaAllows(hba, hbaLogin{user: s.credentials(replication).Username, from: a}) {
			return fmt.Sprintf("pg_hba.conf has no entry that allows replication connections by user %s from the replica at %s",
				s.credentials(replication).Username, a)
		}
	}
	return ""
}

// hbaAllows reports whether hba permits the login, using the first matching line as PostgreSQL does. A line that cannot be
// evaluated is assumed to match unless it rejects.
func hbaAllows(hba string, l hbaLogin) bool {
	for line := range strings.Lines(strings.ReplaceAll(hba, "\\\n", " ")) {
		f := hbaFields(line)
		if len(f) == 0 {
			continue
		}
		if strings.HasPrefix(f[0], "include") {
			return true
		}
		if len(f) < 4 {
			continue
		}
		method, sure := f[3], f[0] == "host" || f[0] == "local"
		about := l.from.IsValid() != (f[0] == "local")
		if f[0] != "local" && len(f) > 4 {
			var match bool
			match, method = hbaAddress(f, l.from, &sure)
			about = about && match
		}
		about = about && hbaNames(f[1], &sure, func(name string) bool {
			return name == "replication" && l.database == "" ||
				l.database != "" && (name == "all" || name == l.database)
		})
		about = about && hbaNames(f[2], &sure, func(name string) bool { return name == "all" || name == l.user })
		if about && (sure || method != "reject") {
			return method != "reject"
		}
	}
	return false
}

// hbaFields splits a line into fields. Spaces inside quotes or after a comma do not separate fields.
func hbaFields(line string) []string {
	var fields []string
	var b strings.Builder
	end := func() {
		if b.Len() > 0 {
			fields = append(fields, b.String())
			b.Reset()
		}
	}
	quoted := false
	for _, r := range line {
		switch {
		case r == '"':
			quoted = !quoted
		case quoted || !strings.ContainsRune("# \t\n\r", r):
			b.WriteRune(r)
		case r == '#':
			end()
			return fields
		case !strings.HasSuffix(b.String(), ","):
			end()
		}
	}
	end()
	return fields
}

// hbaNames reports whether a name in list matches. Groups, files and patterns count as a match and clear *sure.
func hbaNames(list string, sure *bool, match func(string) bool) bool {
	for name := range strings.SplitSeq(list, ",") {
		if match(name) {
			return true
		}
		if strings.HasPrefix(name, "+") || strings.HasPrefix(name, "@") || strings.HasPrefix(name, "/") ||
			strings.HasPrefix(name, "same") {
			*sure = false
			return true
		}
	}
	return false
}

// hbaAddress reports whether the line's address matches from, and returns its authentication method.
func hbaAddress(f []string, from netip.Addr, sure *bool) (match bool, method string) {
	method = f[4]
	if f[3] == "all" {
		return true, method
	}
	if p, err := netip.ParsePrefix(f[3]); err == nil {
		return p.Masked().Contains(from.Unmap()), method
	}
	if _, err := netip.ParseAddr(f[3]); err == nil && len(f) > 5 { // an address and its mask
		method = f[5]
	}
	*sure = false
	return true, method
}

// withoutClients restricts hba to the cluster's own accounts, keeping their authentication methods. If hba includes
// other files, whose content is unknown, it is returned unchanged.
func (s *Server) withoutClients(hba string) string {
	own := []string{s.credentials(superuser).Username, s.credentials(rewind).Username, s.credentials(replication).Username}
	var b strings.Builder
	b.WriteString(header + "# Application connections are rejected until the synchronous standbys have received every visible commit.\n")
	for line := range strings.Lines(strings.ReplaceAll(hba, "\\\n", " ")) {
		f := hbaFields(line)
		if len(f) > 0 && strings.HasPrefix(f[0], "include") {
			return hba
		}
		if len(f) < 4 {
			continue
		}
		var users []string
		for _, user := range own {
			sure := true
			if hbaNames(f[2], &sure, func(name string) bool { return name == "all" || name == user }) {
				users = append(users, quoteIdent(user))
			}
		}
		if len(users) == 0 {
			continue
		}
		for i, field := range f {
			if strings.ContainsAny(field, " \t#") {
				f[i] = `"` + field + `"`
			}
		}
		f[2] = strings.Join(users, ",")
		b.WriteString(strings.Join(f, " ") + "\n")
	}
	return b.String()
}
