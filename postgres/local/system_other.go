//go:build !linux

package local

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// These functions only make the package compile: Open fails on this system.

func diskOf(_, _ string) (postgres.Disk, bool)  { return postgres.Disk{}, false }
func bootTime() time.Duration                   { return 0 }
func (*Server) lacksMemory(uint64, bool) string { return "" }
