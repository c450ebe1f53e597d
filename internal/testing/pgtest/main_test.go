//go:build linux

package pgtest_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
)

func TestMain(m *testing.M) {
	recordSharedMemory()
	os.Exit(pgtest.Main(m))
}

// TestMainLeavesRoot checks that the tests run unprivileged and own their temporary directories.
func TestMainLeavesRoot(t *testing.T) {
	if os.Geteuid() == 0 {
		t.Fatal("the tests run as root")
	}
	for _, dir := range []string{t.TempDir(), os.TempDir(), os.Getenv("HOME")} {
		if err := os.WriteFile(filepath.Join(dir, "probe"), nil, 0o600); err != nil {
			t.Errorf("write into %s: %v", dir, err)
		}
	}
}
