package lease

import (
	"slices"
	"strings"
)

// List is a failsafe list: whom a holder without the store asks for promises, and a taker for votes. An empty one is
// failsafe mode switched off: no promises lengthen anything, and no votes are needed.
//
// Safety (R12, R13): for every list that is not empty, Promises + Votes = n + 1. So the promises that keep a holder and
// the votes that let a taker in have a member in common, which says no to the second of the two.
type List struct {
	Members []string // ascending
	// it holds a member that promises in another way than by rule R14 and never votes: all must promise
	Unanimous bool
}

// Promises is Qp, the number of promises that a holder needs, its own included: floor(n/2)+1, or n.
func (l List) Promises() int {
	if l.Unanimous {
		return len(l.Members)
	}
	return len(l.Members)/2 + 1
}

// Votes is Qt, the number of votes that a taker needs, its own included: n-Qp+1, and 0 for an empty list.
func (l List) Votes() int {
	if len(l.Members) == 0 {
		return 0
	}
	return len(l.Members) - l.Promises() + 1
}

// Has reports whether the member is in the list.
func (l List) Has(member string) bool { return slices.Contains(l.Members, member) }

// Equal reports whether two lists ask the same of the same members.
func (l List) Equal(o List) bool {
	return l.Unanimous == o.Unanimous && slices.Equal(l.Members, o.Members)
}

func (l List) String() string {
	if l.Unanimous {
		return strings.Join(l.Members, ", ") + " (all)"
	}
	return strings.Join(l.Members, ", ")
}

// toward is the list with one member more or less on the way to want (R12: one member at a time): additions first, so
// that a list is never smaller than it must be; self is the first to come and the last to go. Unanimity comes with the
// first step and goes with the last.
func (l List) toward(want List, self string) List {
	missing := func(from, in List) (m string, found bool) {
		for _, m = range from.Members {
			if !in.Has(m) && m != self {
				return m, true
			}
		}
		return self, from.Has(self) && !in.Has(self)
	}
	next := List{Members: slices.Clone(l.Members)}
	add, some := missing(want, l)
	if want.Has(self) && !l.Has(self) {
		add = self
	}
	if some {
		next.Members = append(next.Members, add)
		slices.Sort(next.Members)
	} else if drop, some := missing(l, want); some {
		next.Members = slices.DeleteFunc(next.Members, func(m string) bool { return m == drop })
	}
	next.Unanimous = want.Unanimous || l.Unanimous && !slices.Equal(next.Members, want.Members)
	next.Unanimous = next.Unanimous && len(next.Members) > 0
	return next
}
