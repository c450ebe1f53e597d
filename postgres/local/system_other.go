//go:build !linux

package local

import "time"

// bootTime only makes the package compile: Open fails on this system.

func bootTime() time.Duration { return 0 }
