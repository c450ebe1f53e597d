package pki

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/security/binding"
)

func (d Dir) bindingFile() string { return filepath.Join(string(d), "binding.json") }

func bindingForThisMachine(member, dataDir string) binding.Binding {
	return binding.Binding{Member: member, DataDir: dataDir, Machine: binding.IdentifyMachine(os.DirFS("/"))}
}

// BindToMachine records that the member's certificate may be used only on this machine and with this data directory.
func (d Dir) BindToMachine(member, dataDir string) error {
	id, err := d.Identity()
	if err != nil {
		return err
	}
	if id.Name != member {
		return fmt.Errorf("%s belongs to the member %s, not to %s; add a new member with pgregent join", d.CertPath(), id.Name, member)
	}
	text, err := json.Marshal(bindingForThisMachine(member, dataDir))
	if err != nil {
		return err
	}
	return d.write(d.bindingFile(), text)
}

// CheckBinding returns an error that matches binding.ErrMismatch unless BindToMachine was called on this machine with
// the same arguments. A failure to read an existing record is no mismatch, because it may be temporary.
func (d Dir) CheckBinding(member, dataDir string) error {
	var bound binding.Binding
	text, err := os.ReadFile(d.bindingFile())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("check the member's binding: %w", err)
	}
	if err == nil {
		err = json.Unmarshal(text, &bound)
	}
	if err != nil {
		return fmt.Errorf("%w: cannot read %s: %w", binding.ErrMismatch, d.bindingFile(), err)
	}
	return bound.Check(bindingForThisMachine(member, dataDir))
}
