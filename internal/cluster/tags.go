package cluster

import (
	"fmt"
	"maps"
	"math"
	"strings"
	"unicode"
)

// NoFailover reports whether the member must never become the leader: nofailover is true, or it is unset and
// failover_priority is 0 or less.
func (t Tags) NoFailover() bool { return t.isExcluded("nofailover", "failover_priority") }

// FailoverPriority returns the priority that breaks ties between members with the same WAL position; the higher wins.
// It is 0 with nofailover and 1 by default. A member with priority 0 and an explicit nofailover: false is still
// eligible, so use NoFailover to test eligibility.
func (t Tags) FailoverPriority() int { return t.priority("nofailover", "failover_priority") }

// NoSync reports whether the member must never be a synchronous standby: nosync is true, or it is unset and
// sync_priority is 0 or less.
func (t Tags) NoSync() bool { return t.isExcluded("nosync", "sync_priority") }

// SyncPriority is like FailoverPriority, for the choice of synchronous standbys.
func (t Tags) SyncPriority() int { return t.priority("nosync", "sync_priority") }

// isExcluded returns the flag, or whether the priority is 0 or less if the flag is missing or null.
func (t Tags) isExcluded(flag, priority string) bool {
	if v := t[flag]; v != nil {
		return truthy(v)
	}
	n, ok := parseInt(t[priority])
	return ok && n <= 0
}

func (t Tags) priority(flag, priority string) int {
	if truthy(t[flag]) {
		return 0
	}
	n, ok := parseInt(t[priority])
	if !ok {
		return 1
	}
	return int(max(min(n, math.MaxInt32), math.MinInt32))
}

// Conflicts returns Patroni's warning for each flag that contradicts its priority tag. The flag takes precedence.
func (t Tags) Conflicts() (all []string) {
	for _, names := range [][2]string{{"nofailover", "failover_priority"}, {"nosync", "sync_priority"}} {
		flag, value := names[0], t[names[0]]
		n, ok := parseInt(t[names[1]])
		if ok && value != nil && truthy(value) == (n > 0) {
			all = append(all, fmt.Sprintf("Conflicting configuration between %s: %s and %s: %d. Defaulting to %s: %s",
				flag, pythonStr(value), names[1], n, flag, pythonStr(value)))
		}
	}
	return all
}

// NoLoadBalance reports whether health checks for replicas fail on this member.
func (t Tags) NoLoadBalance() bool { return truthy(t["noloadbalance"]) }

// CloneFrom reports whether new replicas prefer this member as their source.
func (t Tags) CloneFrom() bool { return truthy(t["clonefrom"]) }

// NoStream reports whether this member does not stream and needs no slot.
func (t Tags) NoStream() bool { return ParseBool(t["nostream"]) }

// ReplicateFrom returns the member to cascade from, or "" for the leader.
func (t Tags) ReplicateFrom() string { s, _ := t["replicatefrom"].(string); return s }

// Published returns the tags as shown in the member key and the REST API, which omit flags that are false.
func (t Tags) Published() Tags {
	out := maps.Clone(t)
	for flag, priority := range map[string]string{"clonefrom": "", "noloadbalance": "", "nostream": "",
		"nofailover": "failover_priority", "nosync": "sync_priority"} {
		if _, keep := t[priority]; !keep && !truthy(t[flag]) {
			delete(out, flag)
		}
	}
	if len(out) == 0 {
		return nil
	}
	return out
}

// SlotName returns the name of a member's physical replication slot, as in Patroni. The name is lowercased, - and .
// become _, any other invalid character becomes u followed by its code point in at least four decimal digits, and the
// result is truncated to 63 bytes. Different members can map to the same slot name.
func SlotName(member string) string {
	var b strings.Builder
	name := []rune(member)
	for i, r := range name {
		switch r = unicode.ToLower(r); {
		case r == '-' || r == '.':
			b.WriteByte('_')
		case name[i] == 'İ': // Python uses Unicode's full case mapping: i and a combining dot above
			b.WriteString("iu0775")
		case name[i] == 'Σ' && isFinalSigmaPosition(name, i):
			b.WriteString("u0962") // ς
		case r == '_' || (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9'):
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, "u%04d", r)
		}
	}
	return b.String()[:min(b.Len(), 63)]
}

// isFinalSigmaPosition implements Unicode's Final_Sigma condition: a cased letter precedes position i and none follows
// it, skipping case-ignorable characters.
func isFinalSigmaPosition(name []rune, i int) bool {
	isCased := func(r rune) bool {
		return unicode.In(r, unicode.Lu, unicode.Ll, unicode.Lt, unicode.Other_Lowercase, unicode.Other_Uppercase)
	}
	ignorable := func(r rune) bool {
		return unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf, unicode.Lm, unicode.Sk) ||
			strings.ContainsRune(".:'’·", r)
	}
	before, after := i-1, i+1
	for before >= 0 && ignorable(name[before]) {
		before--
	}
	for after < len(name) && ignorable(name[after]) {
		after++
	}
	return before >= 0 && isCased(name[before]) && (after == len(name) || !isCased(name[after]))
}
