package policy

import (
	"fmt"
	"slices"
)

// Text forms of the enumerations in a recorded View.

func roles() []string     { return []string{"unknown", "primary", "replica"} }
func processes() []string { return []string{"unknown", "none", "running", "orphans", "foreign"} }
func datas() []string     { return []string{"unknown", "empty", "ready", "interrupted", "invalid"} }
func verdicts() []string  { return []string{"none", "mine", "lost", "leader foreign"} }

// MarshalText implements encoding.TextMarshaler.
func (r Role) MarshalText() ([]byte, error) { return []byte(roles()[r]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Role) UnmarshalText(b []byte) error { return parse(r, roles(), b) }

// MarshalText implements encoding.TextMarshaler.
func (p Process) MarshalText() ([]byte, error) { return []byte(processes()[p]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *Process) UnmarshalText(b []byte) error { return parse(p, processes(), b) }

// MarshalText implements encoding.TextMarshaler.
func (d Data) MarshalText() ([]byte, error) { return []byte(datas()[d]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Data) UnmarshalText(b []byte) error { return parse(d, datas(), b) }

// MarshalText implements encoding.TextMarshaler.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(verdicts()[v]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (v *Verdict) UnmarshalText(b []byte) error { return parse(v, verdicts(), b) }

func parse[T ~int](into *T, words []string, b []byte) error {
	i := slices.Index(words, string(b))
	if i < 0 {
		return fmt.Errorf("%q is none of %q", b, words)
	}
	*into = T(i)
	return nil
}
