package lease

import (
	"slices"
	"strings"
)

// FailsafeList is a failsafe list: the members that give grants to a holder that cannot reach the DCS, and votes to a
// candidate. An empty list means that failsafe mode is off, so grants have no effect and no votes are needed.
//
// Safety (R12, R13): for a list of n > 0 members, GrantQuorum + VoteQuorum = n + 1. So the two quorums always share a
// member, which refuses whichever request comes second.
type FailsafeList struct {
	Members []string // sorted
	// Unanimous indicates that the list contains a Patroni member, which never votes, so all members must consent.
	Unanimous bool
}

// GrantQuorum returns the number of grants that a holder needs, including its own: a majority, or all if the list is
// unanimous.
func (l FailsafeList) GrantQuorum() int {
	if l.Unanimous {
		return len(l.Members)
	}
	return len(l.Members)/2 + 1
}

// VoteQuorum returns the number of votes that a candidate needs, including its own. It is 0 for an empty list.
func (l FailsafeList) VoteQuorum() int {
	if len(l.Members) == 0 {
		return 0
	}
	return len(l.Members) - l.GrantQuorum() + 1
}

// Has reports whether the member is in the list.
func (l FailsafeList) Has(member string) bool { return slices.Contains(l.Members, member) }

// Equal reports whether two lists have the same members and quorums.
func (l FailsafeList) Equal(o FailsafeList) bool {
	return l.Unanimous == o.Unanimous && slices.Equal(l.Members, o.Members)
}

func (l FailsafeList) String() string {
	if l.Unanimous {
		return strings.Join(l.Members, ", ") + " (all)"
	}
	return strings.Join(l.Members, ", ")
}

// stepToward returns the list after one step toward want, which adds or removes one member (R12). Additions come first,
// so that the list is never smaller than necessary. self is added first and removed last. Unanimous is set with the
// first step and cleared with the last.
func (l FailsafeList) stepToward(want FailsafeList, self string) FailsafeList {
	missing := func(from, in FailsafeList) (m string, found bool) {
		for _, m = range from.Members {
			if !in.Has(m) && m != self {
				return m, true
			}
		}
		return self, from.Has(self) && !in.Has(self)
	}
	next := FailsafeList{Members: slices.Clone(l.Members)}
	add, exists := missing(want, l)
	if want.Has(self) && !l.Has(self) {
		add = self
	}
	if exists {
		next.Members = append(next.Members, add)
		slices.Sort(next.Members)
	} else if drop, exists := missing(l, want); exists {
		next.Members = slices.DeleteFunc(next.Members, func(m string) bool { return m == drop })
	}
	next.Unanimous = want.Unanimous || l.Unanimous && !slices.Equal(next.Members, want.Members)
	next.Unanimous = next.Unanimous && len(next.Members) > 0
	return next
}
