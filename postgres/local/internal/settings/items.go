package settings

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// configItems is a server's configuration, split into items that can be accepted or rejected individually. A parameter is
// keyed by its name, and other items by a prefixed name. The upstream and the password file are excluded, because
// pgregent generates them and they change with every failover.
type configItems map[string]string

// Key prefixes, and the keys of items that are whole files.
const (
	itemRecovery    = "recovery:" // followed by the name of a recovery parameter
	itemAlterSystem = "altered:"  // followed by the name of a parameter in postgresql.auto.conf
	itemBase        = "file:base" // the user's file that postgresql.conf includes
	itemHBA         = "file:hba"
	itemIdent       = "file:ident"
)

// digest returns a hash of the configuration.
func (p configItems) digest() string {
	text, _ := json.Marshal(p) // sorts the keys and cannot fail for strings
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// changedKeys returns the sorted keys whose values differ or that exist in only one of p and q.
func (p configItems) changedKeys(q configItems) []string {
	all := configItems{}
	maps.Copy(all, p)
	maps.Copy(all, q)
	maps.DeleteFunc(all, func(name, _ string) bool {
		value, ok := p[name]
		other, there := q[name]
		return ok == there && value == other
	})
	return slices.Sorted(maps.Keys(all))
}

// withValuesFrom returns a copy of p in which the named items have their values from q.
func (p configItems) withValuesFrom(q configItems, names ...string) configItems {
	out := maps.Clone(p)
	for _, name := range names {
		if value, ok := q[name]; ok {
			out[name] = value
		} else {
			delete(out, name)
		}
	}
	return out
}

// itemsUnderPrefix returns the items whose keys have the prefix, with the prefix removed.
func (p configItems) itemsUnderPrefix(prefix string) map[string]string {
	out := map[string]string{}
	for name, value := range p {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			out[rest] = value
		}
	}
	return out
}

// withoutRecoveryParameters returns a copy without the recovery parameters.
func (p configItems) withoutRecoveryParameters() configItems {
	out := maps.Clone(p)
	maps.DeleteFunc(out, func(name, _ string) bool { return strings.HasPrefix(name, itemRecovery) })
	return out
}

// parameters returns the parameters of postgresql.conf other than the recovery parameters.
func (p configItems) parameters() map[string]string {
	out := maps.Clone(p)
	maps.DeleteFunc(out, func(name, _ string) bool { return strings.Contains(name, ":") })
	return out
}

// effectiveValue returns the value of a parameter. ALTER SYSTEM takes precedence.
func (p configItems) effectiveValue(name string) string {
	if value, altered := p[itemAlterSystem+name]; altered {
		return pgconf.Unquote(value)
	}
	return p[name]
}

// rejectedItem names an entry of configItems that is not applied, and gives the reason.
type rejectedItem struct {
	Item   string `json:"item"`
	Reason string `json:"reason"`
}

// configCheck tests a configuration. It returns the reason for a rejection, or "". An error means that the test could not be
// run.
type configCheck func(context.Context, configItems) (reason string, err error)

// bisectConfig returns as much of wanted as passes the test, reverting rejected items to their values in last. PostgreSQL does
// not always name the offending setting, so it bisects the differences from last, starting with the items that the
// error message mentions. If last fails too, the cause lies elsewhere: ok is false, and the only element of refused
// holds the reason.
func bisectConfig(ctx context.Context, last, wanted configItems, passes configCheck) (usable configItems, refused []rejectedItem, ok bool, err error) {
	known := map[string]string{}
	try := func(p configItems) string {
		key := p.digest()
		reason, seen := known[key]
		if !seen && err == nil {
			reason, err = passes(ctx, p)
			known[key] = reason
		}
		return reason
	}
	usable = wanted
	reason := try(usable)
	if reason != "" && err == nil && try(last) != "" {
		return wanted, []rejectedItem{{Reason: reason}}, false, err
	}
	for reason != "" && err == nil {
		changes := usable.changedKeys(last)
		named := itemsMentionedIn(changes, usable, reason)
		if len(named) == 1 {
			without := usable.withValuesFrom(last, named[0])
			if next := try(without); next != reason { // it was a culprit, though there may be more
				refused, usable, reason = append(refused, rejectedItem{named[0], reason}), without, next
				continue
			}
		}
		changes = append(slices.DeleteFunc(changes, func(n string) bool { return slices.Contains(named, n) }), named...)
		// The configuration passes with the first good changes applied, and fails with the first bad ones.
		good, bad, why := 0, len(changes), reason
		for next := bad - max(len(named), 1); bad-good > 1 && err == nil; next = (good + bad) / 2 {
			if next <= good {
				next = good + 1
			}
			if r := try(last.withValuesFrom(usable, changes[:next]...)); r == "" {
				good = next
			} else {
				bad, why = next, r
			}
		}
		culprit := changes[bad-1]
		refused = append(refused, rejectedItem{culprit, why})
		usable = usable.withValuesFrom(last, culprit)
		reason = try(usable)
	}
	return usable, refused, err == nil, err
}

// itemsMentionedIn returns the changed items whose name or value appears in message.
func itemsMentionedIn(changes []string, p configItems, message string) []string {
	var found []string
	for _, name := range changes {
		_, short, prefixed := strings.Cut(name, ":")
		if !prefixed {
			short = name
		}
		value := strings.Trim(p[name], `'" `)
		if strings.Contains(message, short) || len(value) > 3 && strings.Contains(message, value) {
			found = append(found, name)
		}
	}
	return found
}
