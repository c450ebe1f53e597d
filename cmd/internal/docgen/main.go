// Command docgen generates the settings, metrics and reasons pages of docs/reference from the code. Its test fails if
// the files are out of date. Run it from the root of the repository.
package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

func main() {
	if err := write(filepath.Join("docs", "reference")); err != nil {
		fmt.Fprintln(os.Stderr, "docgen:", err)
		os.Exit(1)
	}
}

// write writes all pages to dir.
func write(dir string) error {
	if _, err := os.Stat("go.work"); err != nil {
		return fmt.Errorf("run it in the root of the repository: %w", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	all := pages()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(all[name]),
			0o644); err != nil {
			return err
		}
	}
	return nil
}

// pages returns the contents of the pages, keyed by file name.
func pages() map[string]string {
	return map[string]string{"settings.md": settings(), "metrics.md": metrics(), "reasons.md": reasons()}
}
