package syncrep

import (
	"slices"
	"strings"
)

// Names is a sorted set of member names. Names are case-insensitive, as in PostgreSQL and Patroni. Create one with
// NewNames. Methods do not modify the receiver.
type Names []string

// NewNames returns the set of the given names.
func NewNames(names ...string) Names {
	s := Names(slices.Clone(names))
	slices.SortFunc(s, compareNames)
	return slices.CompactFunc(s, strings.EqualFold)
}

func compareNames(a, b string) int { return strings.Compare(strings.ToLower(a), strings.ToLower(b)) }

// Has reports whether s contains name.
func (s Names) Has(name string) bool {
	return slices.ContainsFunc(s, func(n string) bool { return strings.EqualFold(n, name) })
}

// Equal reports whether both sets have the same names.
func (s Names) Equal(t Names) bool { return slices.EqualFunc(s, t, strings.EqualFold) }

// SubsetOf reports whether s is a subset of t.
func (s Names) SubsetOf(t Names) bool { return len(s.without(t)) == 0 }

func (s Names) with(t ...string) Names { return NewNames(append(slices.Clone(s), t...)...) }

func (s Names) without(t Names) Names { return s.filter(func(n string) bool { return !t.Has(n) }) }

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
