// Package pghba evaluates and rewrites the text of pg_hba.conf. It does no I/O.
package pghba

import (
	"net/netip"
	"strings"
)

// Login describes a login by one of the cluster's own accounts.
type Login struct {
	User     string
	Database string     // empty: replication
	From     netip.Addr // invalid: through a Unix socket
}

// Allows reports whether hba permits the login, using the first matching line as PostgreSQL does. A line that cannot be
// evaluated is assumed to match unless it rejects.
func Allows(hba string, l Login) bool {
	for line := range strings.Lines(strings.ReplaceAll(hba, "\\\n", " ")) {
		f := splitFields(line)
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
		about := l.From.IsValid() != (f[0] == "local")
		if f[0] != "local" && len(f) > 4 {
			var match bool
			match, method = matchAddress(f, l.From, &sure)
			about = about && match
		}
		about = about && matchNames(f[1], &sure, func(name string) bool {
			return name == "replication" && l.Database == "" ||
				l.Database != "" && (name == "all" || name == l.Database)
		})
		about = about && matchNames(f[2], &sure, func(name string) bool { return name == "all" || name == l.User })
		if about && (sure || method != "reject") {
			return method != "reject"
		}
	}
	return false
}

// splitFields splits a line into fields. Spaces inside quotes or after a comma do not separate fields.
func splitFields(line string) []string {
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

// matchNames reports whether a name in list matches. Groups, files and patterns count as a match and clear *sure.
func matchNames(list string, sure *bool, match func(string) bool) bool {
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

// matchAddress reports whether the line's address matches from, and returns its authentication method.
func matchAddress(f []string, from netip.Addr, sure *bool) (match bool, method string) {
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

const restrictionComment = "# Application connections are rejected until the synchronous standbys have received every visible commit.\n"

// IsRestricted reports whether RestrictToUsers has produced hba.
func IsRestricted(hba string) bool { return strings.Contains(hba, restrictionComment) }

// RestrictToUsers restricts hba to the users in own, keeping their authentication methods. If hba includes other files,
// whose content is unknown, it is returned unchanged. Otherwise the result begins with header.
func RestrictToUsers(hba string, own []string, header string) string {
	var b strings.Builder
	b.WriteString(header + restrictionComment)
	for line := range strings.Lines(strings.ReplaceAll(hba, "\\\n", " ")) {
		f := splitFields(line)
		if len(f) > 0 && strings.HasPrefix(f[0], "include") {
			return hba
		}
		if len(f) < 4 {
			continue
		}
		var users []string
		for _, user := range own {
			sure := true
			if matchNames(f[2], &sure, func(name string) bool { return name == "all" || name == user }) {
				users = append(users, `"`+strings.ReplaceAll(user, `"`, `""`)+`"`)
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
