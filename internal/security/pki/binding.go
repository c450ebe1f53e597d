package pki

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ErrBindingMismatch reports that a credential belongs to another member, data directory or machine.
var ErrBindingMismatch = errors.New("this may be a copy of a member")

// Binding describes where a member runs, to distinguish it from a copy. A copy of a disk includes the member's key, so the
// key alone proves nothing. A Binding therefore records where the key may be used, and an agent starts nowhere else.
//
// The check needs no other member, so it also works behind a partition, where a copy could vote while the original gives
// failsafe grants. It protects against mistakes, not against someone who edits the record.
type Binding struct {
	Member  string `json:"member"`
	DataDir string `json:"data_dir,omitempty"` // empty for a witness
	Machine
}

// Check returns an error that matches ErrBindingMismatch if a credential that is bound to b must not be used at here.
//
// Only a property that is known on both sides can differ, and one common network adapter is enough. Otherwise a driver
// that loads late, an added adapter or a transient machine ID would keep a member from starting after an ordinary reboot.
func (b Binding) Check(here Binding) error {
	haveIDs := b.ID != "" && here.ID != ""
	haveAdapters := len(b.HardwareAddresses) > 0 && len(here.HardwareAddresses) > 0
	shareAdapter := slices.ContainsFunc(b.HardwareAddresses, func(a string) bool { return slices.Contains(here.HardwareAddresses, a) })
	var owner string
	switch {
	case b.Member != here.Member:
		owner = fmt.Sprintf("the member %s, not to %s", b.Member, here.Member)
	case b.DataDir != here.DataDir:
		owner = fmt.Sprintf("the data directory %s, not to %s", b.DataDir, here.DataDir)
	case shareAdapter:
		return nil
	case haveIDs && b.ID != here.ID:
		owner = "a machine with another /etc/machine-id"
	case haveAdapters:
		owner = "the machine with the MAC address " + strings.Join(b.HardwareAddresses, " or ")
	default:
		return nil
	}
	return fmt.Errorf("%w: its credential belongs to %s", ErrBindingMismatch, owner)
}

func (d Dir) bindingFile() string { return filepath.Join(string(d), "binding.json") }

func bindingForThisMachine(member, dataDir string) Binding {
	return Binding{Member: member, DataDir: dataDir, Machine: identifyMachine(os.DirFS("/"))}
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

// CheckBinding returns an error that matches ErrBindingMismatch unless BindToMachine was called on this machine with
// the same arguments. A failure to read an existing record is no mismatch, because it may be temporary.
func (d Dir) CheckBinding(member, dataDir string) error {
	var bound Binding
	text, err := os.ReadFile(d.bindingFile())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("check the member's binding: %w", err)
	}
	if err == nil {
		err = json.Unmarshal(text, &bound)
	}
	if err != nil {
		return fmt.Errorf("%w: cannot read %s: %w", ErrBindingMismatch, d.bindingFile(), err)
	}
	return bound.Check(bindingForThisMachine(member, dataDir))
}
