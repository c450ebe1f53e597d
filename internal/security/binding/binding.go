// Package binding distinguishes a member from a copy of it. A copy of a disk includes the member's key, so the key alone
// proves nothing. A [Binding] therefore records where the key may be used, and an agent starts nowhere else.
//
// The check needs no other member, so it also works behind a partition, where a copy could vote while the original gives
// failsafe grants. It protects against mistakes, not against someone who edits the record.
package binding

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ErrMismatch reports that a credential belongs to another member, data directory or machine.
var ErrMismatch = errors.New("this may be a copy of a member")

// Binding describes where a member runs.
type Binding struct {
	Member  string `json:"member"`
	DataDir string `json:"data_dir,omitempty"` // empty for a witness
	Machine
}

// Machine holds what identifies a machine across reboots. Either field can be empty, as is usual in a container.
type Machine struct {
	// ID is derived from /etc/machine-id, which a clone of the root file system may share.
	ID string `json:"machine_id,omitempty"`
	// HardwareAddresses are the permanent addresses of the network adapters, which are not stored on the disk.
	HardwareAddresses []string `json:"hardware_addresses,omitempty"`
}

// Check returns an error that matches ErrMismatch if a credential that is bound to b must not be used at here.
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
	return fmt.Errorf("%w: its credential belongs to %s", ErrMismatch, owner)
}
