//go:build !linux

package pgtest

import (
	"os/exec"
	"testing"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

func mainAs(m *testing.M, _ Privileges, _ func(*exec.Cmd)) int { return m.Run() }

func mainPrivileged(*testing.M, Privileges) int { return 0 }

func reapOrphan(int) {}

// LoopbackUp returns an error that matches [errors.ErrUnsupported].
func LoopbackUp() error { return osproc.ErrUnsupported }
