package pyvalue

import (
	"encoding/json"
	"slices"
)

// MapLeaves returns a deep copy of value in which everything other than a mapping or a list is replaced by the result of f.
// f receives path, extended by the keys that lead to the leaf. List elements share the path of their list. A nil mapping or
// list becomes an empty one.
func MapLeaves(path []string, value any, f func(path []string, leaf any) any) any {
	switch v := value.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for name, inner := range v {
			out[name] = MapLeaves(append(slices.Clip(path), name), inner, f)
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i, inner := range v {
			out[i] = MapLeaves(path, inner, f)
		}
		return out
	}
	return f(path, value)
}

// NativeNumber converts a json.Number to an int or a float64. It returns any other value unchanged, and also a number that
// is too large for a float64.
func NativeNumber(v any) any {
	if n, ok := v.(json.Number); ok {
		if i, err := n.Int64(); err == nil {
			return int(i)
		}
		if f, err := n.Float64(); err == nil {
			return f
		}
	}
	return v
}
