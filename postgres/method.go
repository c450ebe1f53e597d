package postgres

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// Method is a bootstrap or replica creation method, as in Patroni. The methods basebackup, initdb and pgbackrest are
// built in; any other method runs a user-supplied command.
type Method struct {
	Name string
	// Section is the method's configuration section, unparsed.
	Section map[string]any
}

// Command returns the command line of a custom method, or "" for a built-in method.
func (m Method) Command() string {
	if line, _ := m.Section["command"].(string); line != "" {
		return line
	}
	if slices.Contains([]string{"basebackup", "initdb", "pgbackrest"}, m.Name) {
		return ""
	}
	return m.Name
}

// HasFlag reports whether the named flag is set in the section. As in Patroni, every value except null, false, "" and 0
// counts as true.
func (m Method) HasFlag(name string) bool { return pyvalue.Truthy(m.Section[name]) }

// Methods holds the configured replica creation methods.
type Methods struct {
	Order    []string                  // postgresql.create_replica_methods; empty: basebackup
	Sections map[string]map[string]any // postgresql.NAME
}

// Named returns the methods with the given names, in that order. It returns basebackup if names is empty.
func (m Methods) Named(names []string) []Method {
	if len(names) == 0 {
		names = []string{"basebackup"}
	}
	out := make([]Method, 0, len(names))
	for _, name := range names {
		out = append(out, Method{Name: name, Section: m.Sections[name]})
	}
	return out
}

// Progress reports the progress of a clone, restore or rewind.
type Progress struct {
	DoneBytes  uint64 `json:"done"`
	TotalBytes uint64 `json:"total,omitempty"`  // 0 when unknown
	Method     string `json:"method,omitempty"` // the method, or the step of a rewind, that is running
	Failed     string `json:"failed,omitempty"` // why the preceding methods failed
	// EstimatedEnd is when the operation is expected to finish, on the member's clock. It is zero if unknown.
	EstimatedEnd time.Time `json:"estimated_end,omitzero"`
}
