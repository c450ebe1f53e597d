package config

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/internal/pyvalue"
)

// Section is a type-checked mapping from the configuration. Its methods take dotted paths and return the zero value for
// a missing setting.
type Section map[string]any

// reader extracts typed values from the tree and collects errors and warnings.
type reader struct {
	Section
	errs     []error
	warnings []string // about ignored settings
}

func (r *reader) errorf(format string, args ...any) {
	r.errs = append(r.errs, fmt.Errorf(format, args...))
}

func (r *reader) warnf(format string, args ...any) {
	r.warnings = append(r.warnings, fmt.Sprintf(format, args...))
}

// requiredString returns a string setting and records an error if it is missing.
func (r *reader) requiredString(path string) string {
	v := r.Text(path)
	if v == "" {
		r.errorf("%s is missing", path)
	}
	return v
}

// requiredUnlessWitness is like requiredString for a setting that a witness does not need.
func (r *reader) requiredUnlessWitness(path string) string {
	if r.Bool(EmbeddedSection + ".witness") {
		return r.Text(path)
	}
	return r.requiredString(path)
}

func (s Section) valueAt(path string) any {
	v := any(map[string]any(s))
	for p := range strings.SplitSeq(path, ".") {
		m, ok := v.(map[string]any)
		if !ok {
			return nil
		}
		v = m[p]
	}
	return v
}

// Text returns a string or numeric setting as a string.
func (s Section) Text(path string) string {
	v := s.valueAt(path)
	if v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

// Bool reports whether a boolean setting is true.
func (s Section) Bool(path string) bool { return pyvalue.ParseBool(s.valueAt(path)) }

// IsFalse reports whether a boolean setting is explicitly set to false.
func (s Section) IsFalse(path string) bool { return s.valueAt(path) != nil && !s.Bool(path) }

// Int returns an integer setting, or an error if the value is not an integer.
func (s Section) Int(path string) (int, error) {
	if s.valueAt(path) == nil {
		return 0, nil
	}
	n, err := strconv.Atoi(s.Text(path))
	if err != nil {
		return 0, fmt.Errorf("%s is %v, expected an integer", path, s.valueAt(path))
	}
	return n, nil
}

// List returns a list setting. A string is returned as a list with one element.
func (s Section) List(path string) []string {
	switch v := s.valueAt(path).(type) {
	case []any:
		out := make([]string, 0, len(v))
		for _, it := range v {
			out = append(out, fmt.Sprint(it))
		}
		return out
	case string:
		if strings.HasPrefix(v, "[") && strings.HasSuffix(v, "]") { // An IPv6 address with a port keeps its brackets.
			v = v[1 : len(v)-1]
		}
		return []string{v}
	}
	return nil
}

func (r *reader) mapping(path string) map[string]any {
	m, _ := r.valueAt(path).(map[string]any)
	return m
}

func (r *reader) stringMap(path string) map[string]string {
	m := r.mapping(path)
	if m == nil {
		return nil
	}
	out := map[string]string{}
	for k, v := range m {
		out[k] = scalarText(v)
		if command, ok := dynconfig.BooleanCommand(k, v); ok {
			out[k] = command
		}
	}
	return out
}

func scalarText(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case bool:
		if v {
			return "on"
		}
		return "off"
	}
	return fmt.Sprint(v)
}
