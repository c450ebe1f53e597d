// Package yaml11 parses YAML 1.1 as Python's safe_load, and therefore Patroni, does: on, no and yes are booleans, 0o17
// is a string, 010 is 8, and the last of two duplicate keys wins.
package yaml11

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// Read parses one document into JSON-compatible values, with numbers as json.Number. Empty input yields nil. warnings
// describe duplicate keys and suspicious anchors with their lines. A value that JSON cannot represent, such as a date or
// infinity, is an error if strict is set and is otherwise returned as its source text.
func Read(b []byte, strict bool) (value any, warnings []string, err error) {
	var doc, second yaml.Node
	d := yaml.NewDecoder(bytes.NewReader(b))
	if err := d.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, explainUnknownAlias(err, b)
	}
	switch err := d.Decode(&second); {
	case err == nil:
		return nil, nil, fmt.Errorf("line %d: only one YAML document is allowed, but --- starts a second", second.Line)
	case !errors.Is(err, io.EOF):
		return nil, nil, err
	}
	if len(doc.Content) == 0 {
		return nil, nil, nil
	}
	if warnings, err = checkTagsAndAnchors(&doc); err != nil {
		return nil, nil, err
	}
	r := reader{strict: strict}
	value, err = r.convertNode(doc.Content[0], 0)
	return value, append(warnings, r.duplicateKeys...), err
}

// These limits stop recursive aliases and exponential alias expansion.
const (
	maxDepth = 100
	maxNodes = 1_000_000
)

type reader struct {
	strict        bool
	nodeCount     int
	duplicateKeys []string
}

func (r *reader) convertNode(n *yaml.Node, depth int) (any, error) {
	if r.nodeCount++; depth > maxDepth || r.nodeCount > maxNodes {
		return nil, fmt.Errorf("line %d: nested too deeply", n.Line)
	}
	switch n.Kind {
	case yaml.AliasNode:
		return r.convertNode(n.Alias, depth+1)
	case yaml.SequenceNode:
		out := make([]any, 0, len(n.Content))
		for _, c := range n.Content {
			v, err := r.convertNode(c, depth+1)
			if err != nil {
				return nil, err
			}
			out = append(out, v)
		}
		return out, nil
	case yaml.MappingNode:
		return r.convertMapping(n, depth)
	}
	return r.convertScalar(n)
}

// convertMapping converts a mapping node. Its own keys override merged keys, regardless of their order.
func (r *reader) convertMapping(n *yaml.Node, depth int) (any, error) {
	out, own := map[string]any{}, map[string]bool{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		v, err := r.convertNode(n.Content[i+1], depth+1)
		if err != nil {
			return nil, err
		}
		if n.Content[i].Tag == "!!merge" {
			if !mergeInto(out, v) {
				return nil, fmt.Errorf("line %d: the merge key << requires a mapping or a list of mappings", n.Content[i].Line)
			}
			continue
		}
		k, err := r.convertKey(n.Content[i], depth)
		if err != nil {
			return nil, err
		}
		if own[k] {
			r.duplicateKeys = append(r.duplicateKeys, fmt.Sprintf("line %d: duplicate key %s; the last value is used",
				n.Content[i].Line, k))
		}
		out[k], own[k] = v, true
	}
	return out, nil
}

// mergeInto adds the missing keys from a mapping or list of mappings; earlier mappings win. It returns false if v is
// neither.
func mergeInto(out map[string]any, v any) bool {
	all, isList := v.([]any)
	if !isList {
		all = []any{v}
	}
	for _, one := range all {
		m, ok := one.(map[string]any)
		if !ok {
			return false
		}
		for name, value := range m {
			if _, exists := out[name]; !exists {
				out[name] = value
			}
		}
	}
	return true
}

// convertKey converts a mapping key to a string, as Python's JSON encoder does.
func (r *reader) convertKey(n *yaml.Node, depth int) (string, error) {
	strict := r.strict
	r.strict = true
	k, err := r.convertNode(n, depth+1)
	r.strict = strict
	if err != nil {
		return "", err
	}
	switch k := k.(type) {
	case nil:
		return "null", nil
	case string, bool, json.Number:
		return fmt.Sprint(k), nil
	}
	return "", fmt.Errorf("line %d: a mapping key must be a scalar", n.Line)
}

func (r *reader) convertScalar(n *yaml.Node) (any, error) {
	quoted := n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0
	isString := quoted
	if n.Style&yaml.TaggedStyle != 0 {
		isString = n.Tag == "!!str"
	}
	if isString {
		return n.Value, nil
	}
	switch resolveImplicitKind(n.Value) {
	case kindNull:
		return nil, nil
	case kindBool:
		return strings.Contains("yes true on", strings.ToLower(n.Value)), nil
	case kindInt:
		return parseInt(n)
	case kindFloat:
		return r.convertFloat(n)
	case kindTimestamp:
		return r.convertNonJSONScalar(n, "date")
	}
	return n.Value, nil
}

// parseInt parses a YAML 1.1 integer: a leading 0 means octal, and colons separate base-60 digits.
func parseInt(n *yaml.Node) (any, error) {
	text := strings.ReplaceAll(n.Value, "_", "")
	parts, base := strings.Split(strings.TrimLeft(text, "+-"), ":"), 0
	if len(parts) > 1 {
		base = 10
	}
	sum := new(big.Int)
	for _, p := range parts {
		d, ok := new(big.Int).SetString(p, base)
		if !ok {
			return nil, fmt.Errorf("line %d: %s is not a valid number; quote it if it is a string", n.Line, n.Value)
		}
		sum.Add(sum.Mul(sum, big.NewInt(60)), d)
	}
	if strings.HasPrefix(text, "-") {
		sum.Neg(sum)
	}
	return json.Number(sum.String()), nil
}

func (r *reader) convertFloat(n *yaml.Node) (any, error) {
	text := strings.ToLower(strings.ReplaceAll(n.Value, "_", ""))
	var f float64
	if _, err := fmt.Sscanf(text, "%g", &f); err != nil || strings.ContainsAny(text, ":") ||
		strings.Contains(text, "inf") || strings.Contains(text, "nan") {
		return r.convertNonJSONScalar(n, "number")
	}
	return json.Number(pyvalue.FormatFloat(f)), nil
}

// convertNonJSONScalar handles a scalar that JSON cannot represent.
func (r *reader) convertNonJSONScalar(n *yaml.Node, what string) (any, error) {
	if r.strict {
		return nil, fmt.Errorf("line %d: %s is a %s, which is not supported in a configuration; quote it if it is a string", n.Line,
			n.Value, what)
	}
	return n.Value, nil
}
