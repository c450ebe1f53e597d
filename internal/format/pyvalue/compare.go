package pyvalue

import (
	"maps"
	"slices"
)

// ObjectsEqualAsStrings implements Patroni's test for skipping a write. Two objects are equal if they have the same
// keys at every level and their leaves are equal as strings, so that 1 equals "1" and true equals "True".
func ObjectsEqualAsStrings(a, b map[string]any) bool { return maps.EqualFunc(a, b, EqualAsStrings) }

// EqualAsStrings is like [ObjectsEqualAsStrings] for values of any type.
func EqualAsStrings(a, b any) bool {
	x, ok1 := a.(map[string]any)
	y, ok2 := b.(map[string]any)
	switch {
	case ok1 && ok2:
		return ObjectsEqualAsStrings(x, y)
	case ok1 || ok2:
		return false
	case IsList(a) || IsList(b):
		return EqualAsRepr(a, b)
	}
	return Str(a) == Str(b)
}

// IsList reports whether v is a list.
func IsList(v any) bool { _, ok := v.([]any); return ok }

// EqualAsRepr compares values like Python's repr, which Patroni applies to list elements. Types matter: [1] differs
// from ["1"].
func EqualAsRepr(a, b any) bool {
	switch x := a.(type) {
	case string:
		y, ok := b.(string)
		return ok && x == y
	case []any:
		y, ok := b.([]any)
		return ok && slices.EqualFunc(x, y, EqualAsRepr)
	case map[string]any:
		y, ok := b.(map[string]any)
		return ok && maps.EqualFunc(x, y, EqualAsRepr)
	}
	switch b.(type) {
	case string, []any, map[string]any:
		return false
	}
	return Str(a) == Str(b)
}
