package config

import (
	"github.com/pgregent/pgregent/callbacks/exec"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local"
)

// options are those that the file gives a program of PostgreSQL. As in Patroni a value that is one word in quotes loses
// them, and one that cannot be set is left out: a file that served until today starts the agent, too.
func (r *reader) options(path, program string) []string {
	var out []string
	for _, option := range postgres.Options(unquoted(r.at(path))) {
		if err := local.CheckOption(program, option); err != nil {
			r.remark("%s: an option is ignored: %v", path, err)
			continue
		}
		out = append(out, option)
	}
	return out
}

// unquoted takes the quotes off the values of options.
func unquoted(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, 0, len(v))
		for _, it := range v {
			if _, ok := it.(map[string]any); ok {
				it = unquoted(it)
			}
			out = append(out, it)
		}
		return out
	case map[string]any:
		out := map[string]any{}
		for name, value := range v {
			text, _ := value.(string)
			if words, err := exec.Split(text); err == nil && len(words) == 1 {
				value = words[0]
			}
			out[name] = value
		}
		return out
	}
	return v
}
