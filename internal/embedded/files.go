//go:build linux

package embedded

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// writeFile replaces a file atomically and durably with the contents of r. It creates the directory if needed.
func writeFile(path string, r io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteFrom(path, r, 0o600)
}

// writeJSON is like writeFile for a value. It leaves a file alone that already has the contents, so that it succeeds on
// a full disk.
func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return writeFile(path, bytes.NewReader(text))
}

// readJSON decodes a file into v. A missing file leaves v unchanged and is not an error.
func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("decode the JSON file %s: %w", path, err)
	}
	return nil
}
