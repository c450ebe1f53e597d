package dynconfig

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/internal/format/humanize"
	"github.com/pgregent/pgregent/internal/format/limits"
	"github.com/pgregent/pgregent/internal/format/pyvalue"
	"github.com/pgregent/pgregent/internal/format/redact"
)

// InvalidValue describes an invalid value in the dynamic configuration.
type InvalidValue struct {
	Path []string
	// Text names the setting, the given value and the expected one. It omits values that could contain a password.
	Text string
}

// String returns Text.
func (f InvalidValue) String() string { return f.Text }

// ReplaceInvalidValues returns the effective configuration for raw, the value in the DCS. Each invalid value is
// replaced by its value in last, or removed so that its default applies. The argument last is the previous result, or
// nil. A mistake in one setting therefore affects neither other settings nor the value that was in effect.
func ReplaceInvalidValues(raw, last map[string]any) map[string]any {
	faults, _ := validateConfig(raw)
	return ReplaceValues(raw, last, faults)
}

// ReplaceValues is like ReplaceInvalidValues for the given faults.
func ReplaceValues(raw, last map[string]any, faults []InvalidValue) map[string]any {
	for _, f := range faults {
		value, ok := ValueAt(last, f.Path)
		raw = withValueAt(raw, f.Path, value, ok)
	}
	return raw
}

// ValidateChange returns the invalid values that a change from before to after would introduce. Invalid values that stay
// unchanged are not reported, so that an operator can still pause the cluster or fix settings one at a time.
func ValidateChange(before, after map[string]any) []InvalidValue {
	faults, _ := validateConfig(after)
	faults = append(faults, invalidSlotNames(after)...) // In a stored configuration, they are skipped with a warning, as in Patroni.
	return slices.DeleteFunc(faults, func(f InvalidValue) bool {
		is, _ := ValueAt(after, f.Path)
		was, ok := ValueAt(before, f.Path)
		return ok && pyvalue.EqualAsRepr(was, is)
	})
}

// ValueAt returns the value at path and reports whether it exists.
func ValueAt(m map[string]any, path []string) (v any, ok bool) {
	for i, name := range path {
		if v, ok = m[name]; !ok || i == len(path)-1 {
			return v, ok
		}
		m, _ = v.(map[string]any)
	}
	return nil, false
}

// withValueAt returns a copy of m with v at path, or without that path if keep is false.
func withValueAt(m map[string]any, path []string, v any, keep bool) map[string]any {
	m = maps.Clone(m)
	if len(path) > 1 {
		inner, _ := m[path[0]].(map[string]any)
		m[path[0]] = withValueAt(inner, path[1:], v, keep)
		return m
	}
	if delete(m, path[0]); keep {
		m[path[0]] = v
	}
	return m
}

// validateConfig returns the invalid values in raw and warnings about unknown keys. A null is always valid and means
// unset.
func validateConfig(raw map[string]any) (faults []InvalidValue, warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(raw)) {
		if err := limits.CheckNesting(map[string]any{name: raw[name]}); err != nil {
			faults = append(faults, InvalidValue{[]string{name}, fmt.Sprintf("%s: %v", redact.Printable(name), err)})
		}
	}
	if len(faults) > 0 {
		return faults, nil
	}
	unknownKeys := 0
	for _, parent := range []string{"", "postgresql", "standby_cluster"} {
		in, path := raw, []string{}
		if parent != "" {
			in, _ = raw[parent].(map[string]any)
			path = append(path, parent)
		}
		for _, name := range slices.Sorted(maps.Keys(in)) {
			at := append(slices.Clone(path), name)
			if t, ok := settingTypes[strings.Join(at, ".")]; ok && !strings.Contains(name, ".") {
				faults = append(faults, t.validate(at, in[name])...)
				warnings = append(warnings, t.inexactNumberWarnings(at, in[name])...)
			} else if unknownKeys++; unknownKeys <= maxUnknownKeys {
				warnings = append(warnings, unknownKeyWarnings(parent, name, in)...)
			}
		}
	}
	if more := unknownKeys - maxUnknownKeys; more > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more keys are not known settings", more))
	}
	return faults, warnings
}

// maxUnknownKeys limits the keys that get a warning of their own. Every member searches for a suggestion for each of them, and logs it.
const maxUnknownKeys = 100

// unknownKeyWarnings returns the warning, if any, for a key that is not in settingTypes.
func unknownKeyWarnings(parent, name string, in map[string]any) []string {
	path := strings.TrimPrefix(parent+"."+name, ".")
	msg := path + " is not a known setting and is ignored"
	names := slices.Sorted(maps.Keys(settingTypes))
	switch _, inside := settingTypes["postgresql."+name]; {
	case parent != "" && (isPatroniOnlySetting(name) || isCustomReplicaMethod(in, name)):
		return nil
	case isLocalOnlySetting(parent, name):
		return []string{path + " is ignored in the dynamic configuration; set it in each member's configuration file"}
	case path == "certificate_names":
		return []string{path + " is ignored in the dynamic configuration; set it with pgregent edit-config --protected"}
	case parent == "" && (inside || isPatroniOnlySetting(name)):
		return []string{msg + "; move it to the postgresql section"}
	case parent == "" && settingTypes[name] != "": // a dotted name such as postgresql.parameters used as one key
		return []string{msg + "; move it to the postgresql section, as " + strings.TrimPrefix(name, "postgresql.")}
	case parent != "" && settingTypes[name] != "":
		return []string{msg + "; move it to the top level, out of " + parent}
	}
	if near := humanize.Suggest(path, names); near != "" {
		msg += "; did you mean " + near + "?"
	}
	return []string{msg}
}

// isCustomReplicaMethod reports whether a mapping under postgresql defines a replica creation method.
func isCustomReplicaMethod(pg map[string]any, name string) bool {
	m, ok := pg[name].(map[string]any)
	_, command := m["command"]
	return ok && (command || name == "pgbackrest" || slices.Contains(ReplicaMethods(pg), name))
}

// validate checks v against the type.
func (t SettingType) validate(path []string, v any) []InvalidValue {
	if v == nil {
		return nil
	}
	name := strings.Join(path, ".")
	if want := t.describeExpectedIfInvalid(name, v); want != "" {
		return []InvalidValue{{path, fmt.Sprintf("%s is %s, expected %s", name, t.describeValue(v), want)}}
	}
	m, _ := v.(map[string]any)
	var out []InvalidValue
	if name == "postgresql.callbacks" {
		for _, action := range slices.Sorted(maps.Keys(m)) {
			if _, isText := m[action].(string); !isText && m[action] != nil {
				out = append(out, InvalidValue{append(slices.Clone(path), action),
					name + "." + redact.Printable(action) + " is not a string, expected a command; put it in quotes"})
			}
		}
	}
	if t != TypeParameters {
		return out
	}
	for _, p := range slices.Sorted(maps.Keys(m)) {
		at, full := append(slices.Clone(path), p), name+"."+redact.Printable(p)
		switch _, isMap := m[p].(map[string]any); {
		case len(p) > 127 || !parameterNamePattern.MatchString(p):
			out = append(out, InvalidValue{at, full + " is not a valid parameter name"})
		case isMap || pyvalue.IsList(m[p]):
			out = append(out, InvalidValue{at, fmt.Sprintf("%s is %s, expected a string, a number or a boolean", full,
				t.describeValue(m[p]))})
		case isInvalidWALKeepSegments(p, m[p]):
			out = append(out, InvalidValue{at, full + " is invalid: " + expectedSegmentCount})
		case WhyParameterForbidden(p) != "" && m[p] != nil:
			out = append(out, InvalidValue{at, full + " is not allowed because " + WhyParameterForbidden(p)})
		}
	}
	return out
}

const expectedSegmentCount = "expected a number of segments without a unit; use wal_keep_size for a size"

// isInvalidWALKeepSegments reports whether a parameter is wal_keep_segments with an invalid value. PostgreSQL cannot
// check it, because it is translated to wal_keep_size.
func isInvalidWALKeepSegments(name string, value any) bool {
	if value == nil || !strings.EqualFold(name, "wal_keep_segments") {
		return false
	}
	_, err := strconv.ParseUint(strings.TrimSpace(fmt.Sprint(value)), 10, 31)
	return err != nil
}

// WhyParameterForbidden returns why the dynamic configuration must not set a PostgreSQL parameter, or "" if it may.
func WhyParameterForbidden(name string) string {
	if strings.EqualFold(name, "promote_trigger_file") {
		return "it would promote every replica; use a switchover instead"
	}
	return ""
}

// describeExpectedIfInvalid describes the expected value if v is invalid, and returns "" otherwise.
func (t SettingType) describeExpectedIfInvalid(name string, v any) string {
	_, isMap := v.(map[string]any)
	list, isList := v.([]any)
	_, isText := v.(string)
	switch t {
	case TypeSeconds, TypeBytes, TypeNumber:
		return t.describeExpectedNumberIfInvalid(name, v)
	case TypeDuration:
		if _, ok := parseLeaderSilenceTolerance(v); name == keyLeaderSilenceTolerance && !ok {
			return fmt.Sprintf("a duration from %v to %v, such as 1500ms (a number without a unit means seconds)",
				MinLeaderSilenceTolerance, MaxLeaderSilenceTolerance)
		}
		if s, ok := pyvalue.ParseSeconds(v); !ok || s > math.MaxInt32 {
			return "seconds, or a duration such as 30min"
		}
	case TypeBool:
		if _, ok := pyvalue.ParseBoolStrict(v); !ok {
			return "on or off"
		}
	case TypeSynchronousMode:
		if _, ok := pyvalue.ParseBoolStrict(v); !ok && !strings.EqualFold(pyvalue.Str(v), "quorum") {
			return "on, off or quorum"
		}
	case TypeStrictMode:
		if _, ok := pyvalue.ParseBoolStrict(v); !ok && !isStrictAuto(v) {
			return "on, off or auto"
		}
	case TypePrewarmMode:
		if _, ok := parsePrewarmMode(v); !ok {
			return string(TypePrewarmMode)
		}
	case TypeCrossSiteMode:
		if _, ok := parseCrossSiteMode(v); !ok {
			return string(TypeCrossSiteMode)
		}
	case TypeFailoverMode:
		if _, ok := parseFailoverMode(v); !ok {
			return string(TypeFailoverMode)
		}
	case TypeText:
		if name == "preferred_site" {
			_, isText = parseSiteName(v)
		}
		if !isText {
			return "a string"
		}
	case TypeMapping:
		if !isMap {
			return "a mapping of names to values"
		}
	case TypeParameters:
		if !isMap {
			return "a mapping of parameters to values, such as work_mem: 8MB"
		}
	case TypeList:
		if !isList || slices.ContainsFunc(list, func(e any) bool { _, text := e.(string); return !text }) {
			return "a list of strings, one per line"
		}
	case TypeMappings:
		if !isList || slices.ContainsFunc(list, func(e any) bool { _, m := e.(map[string]any); return !m }) {
			return "a list of mappings"
		}
	case TypeReplicaMethods:
		if !isText && TypeList.describeExpectedIfInvalid(name, v) != "" {
			return "a list of names"
		}
	}
	return ""
}

// describeExpectedNumberIfInvalid implements describeExpectedIfInvalid for integers. Units are rejected because Patroni
// ignores a value with a unit and uses the default.
func (t SettingType) describeExpectedNumberIfInvalid(name string, v any) string {
	minimum, maximum := intRange(name)
	n, ok := pyvalue.ParseInt(v)
	if ok && n >= minimum && n <= maximum {
		return ""
	}
	want := "a whole number"
	if t != TypeNumber {
		want += " of " + string(t) + " without a unit"
	}
	if ok && n < minimum {
		return fmt.Sprintf("%s, at least %d", want, minimum)
	}
	if ok {
		return fmt.Sprintf("%s, at most %d", want, maximum)
	}
	suggested, ok := pyvalue.ParseSeconds(v)
	if t == TypeBytes {
		suggested, ok = pyvalue.ParseBytes(v)
	}
	if ok && t != TypeNumber && suggested >= minimum && suggested <= maximum {
		want += fmt.Sprintf(": %d", suggested)
	}
	return want
}

// inexactNumberWarnings warns if an integer setting is not read as the decimal number that it appears to be: it is
// rounded, octal or too large. That is no error, because Patroni accepts it.
func (t SettingType) inexactNumberWarnings(path []string, v any) []string {
	if !slices.Contains([]SettingType{TypeSeconds, TypeBytes, TypeNumber}, t) {
		return nil
	}
	n, ok := pyvalue.ParseInt(v)
	written, err := strconv.ParseFloat(strings.TrimSpace(pyvalue.Str(v)), 64)
	differs := err == nil && written != float64(n)
	if !ok || !differs {
		return nil
	}
	return []string{fmt.Sprintf("%s is %s, which is read as %d; write a whole decimal number", strings.Join(path, "."),
		t.describeValue(v), n)}
}

// intRange returns the valid range of an integer setting. Timing settings are unrestricted here because they are
// clamped instead, as in Patroni.
func intRange(name string) (minimum, maximum int64) {
	switch name {
	case "ttl", "loop_wait", "retry_timeout":
		return math.MinInt64, math.MaxInt64
	case "maximum_lag_on_syncnode", "crash_failover_threshold":
		return -1, math.MaxInt64
	case "maximum_lag_on_failover":
		return 0, math.MaxInt64
	case "standby_cluster.port":
		return 1, math.MaxUint16
	}
	return 0, math.MaxInt32
}

// describeValue describes v for an error message. It includes the value only if it cannot be a secret.
func (t SettingType) describeValue(v any) string {
	switch v.(type) {
	case map[string]any:
		return "a mapping"
	case []any:
		if t == TypeList || t == TypeMappings || t == TypeReplicaMethods {
			return "a list with an element of another type"
		}
		return "a list"
	}
	switch t {
	case TypeMapping, TypeParameters, TypeList, TypeMappings, TypeReplicaMethods, TypeText:
		if _, ok := v.(string); ok {
			return "a string"
		}
		return "a single value"
	}
	if s, ok := v.(string); ok && !nonSecretValuePattern.MatchString(s) {
		return "a string"
	} else if ok {
		return strconv.Quote(s)
	}
	return redact.Printable(strings.ToLower(pyvalue.Str(v)))
}

// nonSecretValuePattern matches strings that look like a mistyped number or boolean rather than a password.
var nonSecretValuePattern = regexp.MustCompile(`^(?:[-+]?[0-9][0-9. ]{0,20}[A-Za-z]{0,8}|[A-Za-z]{0,12})$`)

// parameterNamePattern matches valid names in postgresql.conf, which prevents the injection of other lines.
var parameterNamePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.$-]*$`)
