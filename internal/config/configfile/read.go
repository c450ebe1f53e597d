package configfile

import (
	"encoding/json"
	"fmt"

	"github.com/pgregent/pgregent/internal/format/yaml11"
)

// Parse parses a configuration document as Patroni does.
func Parse(name string, b []byte) (tree map[string]any, warnings []string, err error) {
	v, suspicious, err := yaml11.Read(b, false)
	if err != nil {
		return nil, nil, fmt.Errorf("%s is not valid YAML: %w", name, err)
	}
	tree, ok := convertNumbers(v).(map[string]any)
	if !ok {
		return nil, nil, fmt.Errorf("%s is empty or is not a YAML mapping", name)
	}
	for _, r := range suspicious {
		warnings = append(warnings, name+", "+r)
	}
	return tree, warnings, nil
}

// convertNumbers replaces each json.Number in v with an int or float64.
func convertNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if i, err := v.Int64(); err == nil {
			return int(i)
		}
		if f, err := v.Float64(); err == nil {
			return f
		}
		return v.String()
	case []any:
		for i := range v {
			v[i] = convertNumbers(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = convertNumbers(v[k])
		}
	}
	return v
}
