package cluster

import (
	"maps"
	"slices"
)

// sameObject implements Patroni's test for skipping a write. Two objects are equal if they have the same keys at every
// level and their leaves are equal as strings, so that 1 equals "1" and true equals "True".
func sameObject(a, b map[string]any) bool { return maps.EqualFunc(a, b, sameValue) }

// sameValue compares two map values.
func sameValue(a, b any) bool {
	x, ok1 := a.(map[string]any)
	y, ok2 := b.(map[string]any)
	switch {
	case ok1 && ok2:
		return sameObject(x, y)
	case ok1 || ok2:
		return false
	case isList(a) || isList(b):
		return samePythonRepr(a, b)
	}
	return pythonStr(a) == pythonStr(b)
}

func isList(v any) bool { _, ok := v.([]any); return ok }

// samePythonRepr compares values like Python's repr, which Patroni applies to list elements. Types matter: [1] differs
// from ["1"].
func samePythonRepr(a, b any) bool {
	switch x := a.(type) {
	case string:
		y, ok := b.(string)
		return ok && x == y
	case []any:
		y, ok := b.([]any)
		return ok && slices.EqualFunc(x, y, samePythonRepr)
	case map[string]any:
		y, ok := b.(map[string]any)
		return ok && maps.EqualFunc(x, y, samePythonRepr)
	}
	switch b.(type) {
	case string, []any, map[string]any:
		return false
	}
	return pythonStr(a) == pythonStr(b)
}

// ApplyPatch merges patch into base as PATCH /config does, and reports whether base changed visibly. A null deletes an
// existing key, mappings are merged, and other values are replaced if they differ as strings. A key that base lacks is
// stored unmodified, including nested nulls, which is how {"slots":{"x":null}} creates a permanent slot. Afterward base
// shares such values with patch. A nil base is left unchanged.
func ApplyPatch(base, patch map[string]any) (changed bool) {
	if base == nil {
		return false
	}
	for k, v := range patch {
		old, exists := base[k]
		if v == nil {
			delete(base, k)
			changed = changed || old != nil
			continue
		}
		sub, isMap := v.(map[string]any)
		into, intoMap := old.(map[string]any)
		switch {
		case exists && isMap && intoMap:
			changed = ApplyPatch(into, sub) || changed
		case !exists || !sameValue(old, v):
			base[k], changed = v, true
		}
	}
	return changed
}
