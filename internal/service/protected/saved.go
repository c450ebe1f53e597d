package protected

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/format/versioned"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
)

// File is a member's copy of the settings in its state directory. It is not sealed, so that it outlasts any replacement
// of the keys, which are on the same disk anyway. Only its owner can read it.
const File = "protected.json"

var savedFormat = versioned.Format{Name: File, Version: 1}

// savedState is the content of File.
type savedState struct {
	Scope    string          `json:"scope"`
	Settings json.RawMessage `json:"settings"`
	// Derived is the last result of Config.Derive, and DerivedFrom the generation that it was called with. Without it, a
	// member on which Derive fails would start PostgreSQL without archiving.
	Derived     postgres.Settings `json:"derived,omitzero"`
	DerivedFrom uint64            `json:"derived_from,omitempty"`
	// Peers are the API URLs of the other members. A returning member asks them even if the DCS hides them.
	Peers []string `json:"peers,omitempty"`
}

// load reads File. The results are zero if it is missing.
func load(stateDir, scope string) (s savedState, d document, err error) {
	text, err := os.ReadFile(filepath.Join(stateDir, File))
	if err == nil {
		err = savedFormat.Unmarshal(text, &s)
	}
	if err == nil && s.Scope != scope {
		err = fmt.Errorf("they belong to the scope %q", s.Scope)
	}
	if err == nil {
		d, err = parseDocument(s.Settings)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return savedState{}, document{}, nil
	case err != nil:
		return savedState{}, document{}, fmt.Errorf("read the protected settings in %s: %w", stateDir, err)
	}
	return s, d, nil
}

func (s savedState) save(stateDir string) error {
	text, err := savedFormat.Marshal(s)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return err
	}
	_, err = atomicfile.WriteIfChanged(filepath.Join(stateDir, File), text, 0o600)
	return err
}

// Export returns the settings that a member has saved, with their secrets, and their encoding for [Import] on a new member.
// Both are zero if there are none.
func Export(stateDir, scope string) (Settings, json.RawMessage, error) {
	_, d, err := load(stateDir, scope)
	return d.Settings, d.text, err
}

// Import replaces the saved settings of a member that is not running with the result of [Export].
func Import(stateDir, scope string, exported json.RawMessage) error {
	if len(exported) == 0 {
		return atomicfile.Remove(filepath.Join(stateDir, File))
	}
	if _, err := parseDocument(exported); err != nil {
		return fmt.Errorf("invalid protected settings: %w", err)
	}
	return savedState{Scope: scope, Settings: exported}.save(stateDir)
}

// Seed saves the settings with which the first member of a new cluster starts. Their generation is at least 1. The member
// writes them to the DCS once the cluster exists.
func Seed(stateDir, scope string, s Settings) error {
	s.Generation = max(s.Generation, 1)
	d, err := newDocument(s)
	if err != nil {
		return err
	}
	return Import(stateDir, scope, d.text)
}
