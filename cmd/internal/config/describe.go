package config

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// Change is what makes a changed setting of the file count.
type Change string

// Changes.
const (
	ChangeReload    Change = "reload"        // SIGHUP or POST /reload
	ChangeAgent     Change = "agent"         // a restart of the agent: pgregent detach, then start; PostgreSQL goes on
	ChangeBootstrap Change = "new cluster"   // it counts when a cluster is created, and never again
	ChangeTools     Change = "at once"       // read by each command
	ChangeIgnored   Change = "accepted only" // Patroni's; accepted, and without effect here
	ChangeRefused   Change = "refused"       // Patroni's; the daemon does not start with it
)

// Setting is one setting of the local file, for the reference documentation.
type Setting struct {
	Path     string // dotted
	Type     string
	Default  string // in words; empty: none
	Change   Change
	Env      []string // environment variables that set it, sorted
	Dynamic  bool     // it may stand in the dynamic configuration too, where the file wins
	Required bool
	Ours     bool // Patroni does not know it
	Text     string
}

// Settings are all settings of the local file, sorted by path.
func Settings() []Setting {
	variables := map[string][]string{}
	for name, path := range envNames() {
		variables[path] = append(variables[path], "PATRONI_"+name)
	}
	var out []Setting
	for _, path := range slices.Sorted(maps.Keys(schema())) {
		s := schema()[path]
		s.Env = slices.Sorted(slices.Values(variables[path]))
		out = append(out, s)
	}
	return out
}

// schema has every setting that Patroni's file knows (reference section 4.2), and our own under `pgregent` and `fence`,
// by its path. It reads the lines of descriptions: path, type, flags, default, what it is. Flags: r reload, a agent, b
// new cluster, t tools, i ignored, x refused; q required, o ours, d may be dynamic. The three accounts of PostgreSQL
// (*) have the same settings.
var schema = sync.OnceValue(func() map[string]Setting {
	changes := map[rune]Change{'r': ChangeReload, 'a': ChangeAgent, 'b': ChangeBootstrap, 't': ChangeTools,
		'i': ChangeIgnored, 'x': ChangeRefused}
	out := map[string]Setting{}
	for line := range strings.Lines(strings.TrimSpace(descriptions)) {
		f := strings.SplitN(strings.TrimSpace(line), " | ", 5)
		s := Setting{Type: f[1], Default: strings.Trim(f[3], "-"), Text: f[4]}
		for _, flag := range f[2] {
			if c, ok := changes[flag]; ok {
				s.Change = c
			}
			s.Required, s.Ours, s.Dynamic = s.Required || flag == 'q', s.Ours || flag == 'o', s.Dynamic || flag == 'd'
		}
		for _, account := range []string{"superuser", "replication", "rewind"} {
			s.Path = strings.Replace(f[0], "*", account, 1)
			out[s.Path] = s
		}
	}
	return out
})

// hasInner reports whether there are settings below the path.
func hasInner(path string) bool {
	for p := range schema() {
		if strings.HasPrefix(p, path+".") {
			return true
		}
	}
	return false
}
