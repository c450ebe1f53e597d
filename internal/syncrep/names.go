package syncrep

import (
	"slices"
	"strings"
)

// Names is a sorted set of member names. Names are case-insensitive, as in PostgreSQL and Patroni. Create one with Set.
// Methods do not modify the receiver.
type Names []string

// Set returns the set of the given names.
func Set(names ...string) Names {
	s := Names(slices.Clone(names))
	slices.SortFunc(s, compare)
	return slices.CompactFunc(s, strings.EqualFold)
}

func compare(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) }

// Has reports whether s contains name.
func (s Names) Has(name string) bool {
	return slices.ContainsFunc(s, func(n string) bool { return strings.EqualFold(n, name) })
}

// Equal reports whether both sets have the same names.
func (s Names) Equal(t Names) bool { return slices.EqualFunc(s, t, strings.EqualFold) }

// SubsetOf reports whether s is a subset of t.
func (s Names) SubsetOf(t Names) bool { return len(s.minus(t)) == 0 }

func (s Names) plus(t ...string) Names { return Set(append(slices.Clone(s), t...)...) }

func (s Names) minus(t Names) Names { return s.filter(func(n string) bool { return !t.Has(n) }) }

func (s Names) intersect(t Names) Names { return s.filter(t.Has) }

func (s Names) filter(keep func(string) bool) Names {
	var out Names
	for _, n := range s {
		if keep(n) {
			out = append(out, n)
		}
	}
	return out
}
