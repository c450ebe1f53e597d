// Package recording encodes the inputs of a decision as JSON, for operators who investigate it and for `pgregent replay`,
// which repeats it. Everything that a decision depends on survives the round trip. The keys are the Go field names, zero values
// are omitted, durations use Go syntax, and lists of named entries are written as objects keyed by name.
package recording

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// Input is the complete input of policy.Decide, in a form that can be recorded and replayed.
type Input struct {
	View View
	// Config is the configuration in effect. It is nil if that equals the one in View.Cluster. The two differ if a
	// setting in the DCS is invalid or has not been read yet.
	Config *Config `json:",omitempty"`
}

// NewInput captures the arguments of a call of policy.Decide, so that the call can be recorded and replayed.
func NewInput(v policy.View, c policy.Config) Input {
	if reflect.DeepEqual(c.Dynamic, v.Cluster.Config.Dynamic) {
		return Input{View: View(v)}
	}
	return Input{View(v), (*Config)(&c)}
}

// Decide returns the result of policy.Decide for the input.
func (q Input) Decide() policy.Decision {
	c := policy.Config{Dynamic: q.View.Cluster.Config.Dynamic}
	if q.Config != nil {
		c = policy.Config(*q.Config)
	}
	return policy.Decide(policy.View(q.View), c)
}

// Diff returns the JSON differences between before and q, as used in scenario files. A null removes a value.
func (q Input) Diff(before Input) (string, error) {
	old, err := inputToJSONMap(before)
	if err != nil {
		return "", err
	}
	now, err := inputToJSONMap(q)
	if err != nil {
		return "", err
	}
	return formatJSON(diffJSONMaps(old, now), 0), nil
}

// Apply applies differences that were written by Diff to q, and returns the result.
func (q Input) Apply(text string) (next Input, err error) {
	all, err := inputToJSONMap(q)
	if err != nil {
		return next, err
	}
	changes, err := pyvalue.DecodeJSONUseNumber[map[string]any]([]byte(text))
	if err != nil {
		return next, err
	}
	applyJSONDiff(all, changes)
	b, err := json.Marshal(all)
	if err != nil {
		return next, err
	}
	return next, json.Unmarshal(b, &next)
}

func inputToJSONMap(q Input) (map[string]any, error) {
	b, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	return pyvalue.DecodeJSONUseNumber[map[string]any](b)
}

func diffJSONMaps(old, now map[string]any) map[string]any {
	changes := map[string]any{}
	for key, value := range now {
		before, known := old[key]
		a, ok := before.(map[string]any)
		b, ok2 := value.(map[string]any)
		switch {
		case ok && ok2:
			if inner := diffJSONMaps(a, b); len(inner) > 0 {
				changes[key] = inner
			}
		case !known || !reflect.DeepEqual(before, value):
			changes[key] = value
		}
	}
	for key := range old {
		if _, ok := now[key]; !ok {
			changes[key] = nil
		}
	}
	return changes
}

func applyJSONDiff(all, changes map[string]any) {
	for key, value := range changes {
		a, ok := all[key].(map[string]any)
		b, ok2 := value.(map[string]any)
		switch {
		case value == nil:
			delete(all, key)
		case ok && ok2:
			applyJSONDiff(a, b)
		default:
			all[key] = value
		}
	}
}

// lineWidth is the length above which an object is split into several lines.
const lineWidth = 110

// formatJSON formats an object on one line or, if that is too long, with one entry per line.
func formatJSON(v any, indent int) string {
	line, err := pyvalue.EncodeJSON(v)
	if err != nil {
		return fmt.Sprint(err) // unreachable: v was decoded from JSON
	}
	text := string(line)
	entries, ok := v.(map[string]any)
	if !ok || len(text)+indent <= lineWidth || len(entries) == 0 {
		return text
	}
	space, lines := strings.Repeat(" ", indent+1), []string{}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		name := fmt.Sprintf("%q: ", key)
		lines = append(lines, space+name+formatJSON(entries[key], indent+1))
	}
	return "{\n" + strings.Join(lines, ",\n") + "}"
}
