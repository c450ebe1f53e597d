package pghba

import (
	"net/netip"
	"slices"
	"strings"
)

// A proxy connects to PostgreSQL from its own address, so PostgreSQL authenticates the proxy's clients by the rules for that
// address. The proxy cannot see the database, the user or the encryption that a client will ask for. It may therefore forward
// a client only if no login at all is easier from the proxy's address than from the client's.

// Rules evaluates pg_hba.conf for clients behind a proxy. Whatever it cannot evaluate, such as a host name or a membership in
// a group, it resolves against the client. It is safe for concurrent use.
type Rules struct {
	entries []entry
}

// entry is the part of a rule that concerns one set of logins. A rule has one for each combination of its lists.
type entry struct {
	logins
	rule *Rule
}

// logins is a set of logins. Its database and user are elements of the lists of a rule.
type logins struct{ encryption, database, user string }

// encryptionsByType lists the kinds of connections that each connection type matches.
var encryptionsByType = map[string][]string{
	"host":         {"none", "ssl", "gss"},
	"hostssl":      {"ssl"},
	"hostnossl":    {"none", "gss"},
	"hostgssenc":   {"gss"},
	"hostnogssenc": {"none", "ssl"},
}

// NewRules returns the evaluation of rules, which the caller must not modify afterward.
func NewRules(rules []Rule) Rules {
	var entries []entry
	for i, r := range rules {
		for _, encryption := range encryptionsByType[r.Type] {
			for _, database := range r.Databases {
				for _, user := range r.Users {
					entries = append(entries, entry{logins{encryption, database, user}, &rules[i]})
				}
			}
		}
	}
	return Rules{entries}
}

// FindAdvantage returns a rule by which a client that a proxy forwards from the address proxy may be authenticated more
// favorably than from its own address. The addresses must have no zone, and IPv4 addresses must not be mapped to IPv6.
func (r Rules) FindAdvantage(client, proxy netip.Addr) (rule Rule, found bool) {
	for i, e := range r.entries {
		admitsProxy := e.rule.mayMatch(proxy) && e.rule.Method != "reject"
		if !admitsProxy || isDecided(r.entries[:i], e.logins, proxy) {
			continue
		}
		if client == proxy && !e.rule.identifiesProxy() {
			continue
		}
		if !r.grantsAsMuch(i, client, proxy) {
			return *e.rule, true
		}
	}
	return Rule{}, false
}

// grantsAsMuch reports whether every login for which entry i is the proxy's first match is at least as easy for the client.
func (r Rules) grantsAsMuch(i int, client, proxy netip.Addr) bool {
	granted := r.entries[i]
	for _, own := range r.entries {
		if !own.overlaps(granted.logins) || !own.rule.mayMatch(client) {
			continue
		}
		if !own.rule.isAsFavorableAs(granted.rule) && !isIntersectionDecided(r.entries[:i], own.logins, granted.logins, proxy) {
			return false
		}
		if own.covers(granted.logins) && own.rule.surelyMatches(client) {
			return true
		}
	}
	return false // PostgreSQL rejects a login that no rule matches.
}

// MayAdmit reports whether any login from the address may be accepted.
func (r Rules) MayAdmit(from netip.Addr) bool {
	for i, e := range r.entries {
		if e.rule.mayMatch(from) && e.rule.Method != "reject" && !isDecided(r.entries[:i], e.logins, from) {
			return true
		}
	}
	return false
}

// isDecided reports whether one of the entries is known to match all logins of l from the address.
func isDecided(entries []entry, l logins, from netip.Addr) bool {
	return slices.ContainsFunc(entries, func(e entry) bool { return e.covers(l) && e.rule.surelyMatches(from) })
}

// isIntersectionDecided is like isDecided for the logins that are in both a and b. Each combination of their databases and
// users contains all of those.
func isIntersectionDecided(entries []entry, a, b logins, from netip.Addr) bool {
	combinations := []logins{a, b, {a.encryption, a.database, b.user}, {a.encryption, b.database, a.user}}
	return slices.ContainsFunc(combinations, func(l logins) bool { return isDecided(entries, l, from) })
}

// covers reports whether every login of other is known to be in l.
func (l logins) covers(other logins) bool {
	// The database "all" does not match physical replication, which a file of names may list.
	mayBeReplication := other.database == "replication" || strings.HasPrefix(other.database, "@")
	coversDatabase := l.database == other.database || l.database == "all" && !mayBeReplication
	coversUser := l.user == other.user || l.user == "all"
	return l.encryption == other.encryption && coversDatabase && coversUser
}

// overlaps reports whether a login may be in both l and other.
func (l logins) overlaps(other logins) bool {
	if l.encryption != other.encryption || !mayBeSameName(l.user, other.user) {
		return false
	}
	if l.database == "replication" || other.database == "replication" {
		return l.database == other.database || strings.HasPrefix(l.database, "@") || strings.HasPrefix(other.database, "@")
	}
	return mayBeSameName(l.database, other.database)
}

func mayBeSameName(a, b string) bool { return a == b || isSetOfNames(a) || isSetOfNames(b) }

// isSetOfNames reports whether an element of a list is a keyword, a group, a file or a pattern.
func isSetOfNames(name string) bool {
	return slices.Contains([]string{"all", "sameuser", "samerole", "samegroup"}, name) || strings.IndexAny(name, "+@/") == 0
}

// identifiesProxy reports whether the rule may use the method ident. That asks the connecting machine who owns the connection,
// so every client of a proxy would be identified as the account that runs the proxy.
func (r Rule) identifiesProxy() bool { return r.Method == "ident" || r.Method == "" }

// isAsFavorableAs reports whether a client that r applies to gains nothing if other is applied to its proxy instead.
func (r Rule) isAsFavorableAs(other *Rule) bool {
	if r.Method == "trust" && r.Options == 0 {
		return true
	}
	// These methods accept the same password as scram-sha-256.
	isSamePassword := (r.Method == "md5" || r.Method == "password") && other.Method == "scram-sha-256"
	isSameMethod := r.Method == other.Method && !other.identifiesProxy()
	return r.Options == other.Options && (isSameMethod || isSamePassword)
}
