//go:build !linux

package local

import (
	"os"
	"time"

	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
)

// These functions only make the package compile: Open fails on this system.

func onDifferentFileSystems(_, _ string) bool   { return false }
func diskOf(_, _ string) (postgres.Disk, bool)  { return postgres.Disk{}, false }
func freeSpace(string) (uint64, error)          { return 0, osproc.ErrUnsupported }
func writable(string) bool                      { return false }
func bootTime() time.Duration                   { return 0 }
func ownerOf(os.FileInfo) int                   { return -1 }
func exchange(_, _ string) error                { return osproc.ErrUnsupported }
func (*Server) lacksMemory(uint64, bool) string { return "" }
