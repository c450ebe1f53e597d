package policy

import (
	"fmt"
	"slices"
)

// Text forms of the enumerations in a recorded View.

func roleNames() []string      { return []string{"unknown", "primary", "replica"} }
func processNames() []string   { return []string{"unknown", "none", "running", "orphans", "foreign"} }
func dataNames() []string      { return []string{"unknown", "empty", "ready", "interrupted", "invalid"} }
func ownershipNames() []string { return []string{"none", "mine", "lost", "leader foreign"} }

// MarshalText implements encoding.TextMarshaler.
func (r Role) MarshalText() ([]byte, error) { return []byte(roleNames()[r]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Role) UnmarshalText(b []byte) error { return parseEnum(r, roleNames(), b) }

// MarshalText implements encoding.TextMarshaler.
func (p ProcessState) MarshalText() ([]byte, error) { return []byte(processNames()[p]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *ProcessState) UnmarshalText(b []byte) error { return parseEnum(p, processNames(), b) }

// MarshalText implements encoding.TextMarshaler.
func (d DataState) MarshalText() ([]byte, error) { return []byte(dataNames()[d]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *DataState) UnmarshalText(b []byte) error { return parseEnum(d, dataNames(), b) }

// MarshalText implements encoding.TextMarshaler.
func (v LeaseOwnership) MarshalText() ([]byte, error) { return []byte(ownershipNames()[v]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (v *LeaseOwnership) UnmarshalText(b []byte) error { return parseEnum(v, ownershipNames(), b) }

func parseEnum[T ~int](into *T, names []string, b []byte) error {
	i := slices.Index(names, string(b))
	if i < 0 {
		return fmt.Errorf("invalid value %q, expected one of %q", b, names)
	}
	*into = T(i)
	return nil
}
