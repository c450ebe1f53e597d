package config

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Changes are the settings that one file has otherwise than another, by what makes them count; paths, sorted.
type Changes map[Change][]string

// Compare says what is different in next. What a setting that is not there means is not looked at: to write down a
// default is a change.
func Compare(running, next *Config) Changes {
	out := Changes{}
	for _, path := range slices.Sorted(maps.Keys(schema())) {
		a, b := running.tree.at(path), next.tree.at(path)
		if isTable(a) && isTable(b) && hasInner(path) {
			continue // its own settings are looked at
		}
		if !equal(a, b) {
			c := schema()[path].Change
			if path == "restapi.certfile" && (a == nil) != (b == nil) {
				c = ChangeAgent // TLS is there from the start or not at all
			}
			out[c] = append(out[c], path)
		}
	}
	if running.Store() != next.Store() {
		out[ChangeAgent] = append(out[ChangeAgent], next.Store())
	}
	return out
}

// Waiting names what waits for a restart of the agent, and says how to do that; empty: nothing.
func (c Changes) Waiting() string {
	if len(c[ChangeAgent]) == 0 {
		return ""
	}
	return "changed in the local configuration and not in force before the agent is restarted (pgregent detach, then start: PostgreSQL goes on): " +
		strings.Join(c[ChangeAgent], ", ")
}

// Remarks are about changes that never count for a running cluster.
func (c Changes) Remarks() []string {
	var out []string
	if paths := c[ChangeBootstrap]; len(paths) > 0 {
		text := "counts only when a cluster is created: " + strings.Join(paths, ", ")
		if slices.Contains(paths, "bootstrap.dcs") {
			text += "; pgregent edit-config changes the dynamic configuration"
		}
		out = append(out, text)
	}
	if paths := c[ChangeIgnored]; len(paths) > 0 {
		out = append(out, "has no effect in pgregent: "+strings.Join(paths, ", "))
	}
	return out
}

func isTable(v any) bool {
	_, ok := v.(map[string]any)
	return ok || v == nil
}

// equal compares values as they are read: 5432 and "5432" are the same.
func equal(a, b any) bool {
	plain := func(v any) bool {
		switch v.(type) {
		case nil, []any, map[string]any:
			return false
		}
		return true
	}
	if plain(a) && plain(b) {
		return fmt.Sprint(a) == fmt.Sprint(b)
	}
	return reflect.DeepEqual(a, b)
}
