package local

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// parts is a server's configuration, split into items that can be accepted or rejected individually. A parameter is
// keyed by its name, and other items by a prefixed name. The upstream and the password file are excluded, because
// pgregent generates them and they change with every failover.
type parts map[string]string

// Key prefixes, and the keys of items that are whole files.
const (
	partRecovery = "recovery:" // followed by the name of a recovery parameter
	partAltered  = "altered:"  // followed by the name of a parameter in postgresql.auto.conf
	partBase     = "file:base" // the user's file that postgresql.conf includes
	partHBA      = "file:hba"
	partIdent    = "file:ident"
)

// digest returns a hash of the configuration.
func (p parts) digest() string {
	text, _ := json.Marshal(p) // sorts the keys and cannot fail for strings
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:])
}

// differ returns the sorted keys whose values differ or that exist in only one of p and q.
func (p parts) differ(q parts) []string {
	all := parts{}
	maps.Copy(all, p)
	maps.Copy(all, q)
	maps.DeleteFunc(all, func(name, _ string) bool {
		value, ok := p[name]
		other, there := q[name]
		return ok == there && value == other
	})
	return slices.Sorted(maps.Keys(all))
}

// taking returns a copy of p in which the named items have their values from q.
func (p parts) taking(q parts, names ...string) parts {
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

// below returns the items whose keys have the prefix, with the prefix removed.
func (p parts) below(prefix string) map[string]string {
	out := map[string]string{}
	for name, value := range p {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			out[rest] = value
		}
	}
	return out
}

// asPrimary returns a copy without the recovery parameters.
func (p parts) asPrimary() parts {
	out := maps.Clone(p)
	maps.DeleteFunc(out, func(name, _ string) bool { return strings.HasPrefix(name, partRecovery) })
	return out
}

// parameters returns the parameters of postgresql.conf other than the recovery parameters.
func (p parts) parameters() map[string]string {
	out := maps.Clone(p)
	maps.DeleteFunc(out, func(name, _ string) bool { return strings.Contains(name, ":") })
	return out
}

// setting returns the value of a parameter. ALTER SYSTEM takes precedence.
func (p parts) setting(name string) string {
	if value, altered := p[partAltered+name]; altered {
		return unquoteConf(value)
	}
	return p[name]
}

// refusal is a rejected configuration item.
type refusal struct {
	Part   string `json:"part"`
	Reason string `json:"reason"`
}

// trial tests a configuration. It returns the reason for a rejection, or "". An error means that the test could not be
// run.
type trial func(context.Context, parts) (reason string, err error)

// sift returns as much of wanted as passes the test, reverting rejected items to their values in last. PostgreSQL does
// not always name the offending setting, so sift bisects the differences from last, starting with the items that the
// error message mentions. If last fails too, the cause lies elsewhere: ok is false, and the only element of refused
// holds the reason.
func sift(ctx context.Context, last, wanted parts, passes trial) (usable parts, refused []refusal, ok bool, err error) {
	known := map[string]string{}
	try := func(p parts) string {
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
		return wanted, []refusal{{Reason: reason}}, false, err
	}
	for reason != "" && err == nil {
		changes := usable.differ(last)
		named := mentioned(changes, usable, reason)
		if len(named) == 1 {
			without := usable.taking(last, named[0])
			if next := try(without); next != reason { // it was a culprit, though there may be more
				refused, usable, reason = append(refused, refusal{named[0], reason}), without, next
				continue
			}
		}
		changes = append(slices.DeleteFunc(changes, func(n string) bool { return slices.Contains(named, n) }), named...)
		good, bad, why := 0, len(changes), reason // the first good changes pass; the first bad changes fail
		for next := bad - max(len(named), 1); bad-good > 1 && err == nil; next = (good + bad) / 2 {
			if next <= good {
				next = good + 1
			}
			if r := try(last.taking(usable, changes[:next]...)); r == "" {
				good = next
			} else {
				bad, why = next, r
			}
		}
		culprit := changes[bad-1]
		refused = append(refused, refusal{culprit, why})
		usable = usable.taking(last, culprit)
		reason = try(usable)
	}
	return usable, refused, err == nil, err
}

// mentioned returns the changed items whose name or value appears in message.
func mentioned(changes []string, p parts, message string) []string {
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
