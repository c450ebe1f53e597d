// Package versioned encodes stored state as a JSON object with a format version, and refuses versions that this release
// does not know.
//
// Without a version, a release would decode what a later one has stored as far as it happens to fit, and silently drop the
// rest. Or it would take the value for damaged, and replace it. Either can lose a fact that prevents a second primary.
// Callers must therefore distinguish three cases:
//
//   - The value is absent.
//   - The value is damaged. No release wrote it, so the caller may apply its rule for lost state.
//   - The value is in an unsupported format; see [ErrUnsupported]. It is valid and may be in use. The caller must neither
//     act as if it were absent nor overwrite it.
//
// A new field needs no new version if it is safe for a reader to ignore it, and to drop it when it rewrites the value.
package versioned

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
)

// ErrUnsupported matches the error for a value whose format version is unknown or missing.
var ErrUnsupported = errors.New("unsupported format version")

// Format describes one kind of stored value. The version is stored in the field "format", which the value's own type must
// not have.
type Format struct {
	Name    string // the file or key, for messages
	Version int    // the version that this release reads and writes, from 1
}

// Marshal encodes v, which must encode as a JSON object, and inserts the version as its first field.
func (f Format) Marshal(v any) ([]byte, error) {
	object, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	fields, isObject := bytes.CutPrefix(object, []byte("{"))
	if !isObject {
		return nil, fmt.Errorf("%s: a %T is not a JSON object", f.Name, v)
	}
	b := fmt.Appendf(make([]byte, 0, len(object)+16), `{"format":%d`, f.Version)
	if len(fields) > len("}") {
		b = append(b, ',')
	}
	return append(b, fields...), nil
}

// Unmarshal decodes data into v. If the version is not supported, it returns an *UnsupportedError and leaves v unchanged.
// Any other error means that data is damaged.
func (f Format) Unmarshal(data []byte, v any) error {
	if err := f.Check(data); err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}

// Check returns an *UnsupportedError if data is a JSON object whose version is not supported, and nil otherwise. It reads
// only the version, because another format may give any other field another type.
func (f Format) Check(data []byte) error {
	var header *struct {
		Format json.RawMessage `json:"format"`
	}
	if isObject := json.Unmarshal(data, &header) == nil && header != nil; !isObject {
		return nil
	}
	if found := string(header.Format); found != fmt.Sprint(f.Version) {
		return &UnsupportedError{Format: f, Found: found}
	}
	return nil
}

// UnsupportedError describes a value whose format version is not supported. It matches [ErrUnsupported].
type UnsupportedError struct {
	Format Format
	Found  string // the version as it is stored; empty if the value has none
}

// Error names the value, both versions and the remedy.
func (e *UnsupportedError) Error() string {
	if e.Found == "" {
		return fmt.Sprintf("%s has no format version, but this release of pgregent requires version %d; "+
			"run the build that wrote it, or stop all members and remove it", e.Format.Name, e.Format.Version)
	}
	return fmt.Sprintf("%s has format version %.20s, but this release of pgregent supports only version %d; "+
		"install the release that wrote it", e.Format.Name, e.Found, e.Format.Version)
}

// Is reports whether target is [ErrUnsupported].
func (e *UnsupportedError) Is(target error) bool { return target == ErrUnsupported }
