//go:build !linux

package local

import "time"

// timeSinceBoot only makes the package compile: Open fails on this system.

func timeSinceBoot() time.Duration { return 0 }
