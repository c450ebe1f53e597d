package pgtest

import (
	"os"
	"os/exec"
	"testing"
)

// reexecutedEnv is the environment variable that marks a test binary re-executed by Main as the unprivileged user.
const reexecutedEnv = "PGREGENT_TEST_REEXECUTED"

// Main is postgrestest.Main, which documents it.
func Main(m *testing.M) int {
	return mainAs(m, Privileges{}, nil)
}

// Privileges are what MainPrivileged gives to the unprivileged user.
type Privileges struct {
	Caps    []uintptr // ambient capabilities (Linux)
	Network bool      // a network namespace of its own, with the loopback interface up
	Cgroup  bool      // a cgroup v2 directory delegated to the user
}

// privilegedTestPattern are the tests that MainPrivileged runs, and privilegedEnv is set in their environment.
const (
	privilegedTestPattern = "^TestPrivileged"
	privilegedEnv         = "PGREGENT_TEST_PRIVILEGED"
)

// IsPrivilegedRun reports whether this process was started by MainPrivileged.
func IsPrivilegedRun() bool { return os.Getenv(privilegedEnv) != "" }

// MainPrivileged runs the tests whose names begin with TestPrivileged, with the given privileges. Call it before Main,
// which runs the others:
//
//	if os.Geteuid() == 0 {
//		if code := pgtest.MainPrivileged(m, p); code != 0 {
//			os.Exit(code)
//		}
//	}
//	os.Exit(postgrestest.Main(m))
//
// It requires root and Linux. If the privileges are unavailable, it skips those tests, or fails if PGREGENT_REQUIRE is 1.
// IsPrivilegedRun reports whether the current process was started this way.
func MainPrivileged(m *testing.M, p Privileges) int {
	return mainPrivileged(m, p)
}

// MainWith is like Main but calls change on the command that re-executes the binary, for example to add ambient
// capabilities. change is not called if the tests run in this process.
func MainWith(m *testing.M, change func(*exec.Cmd)) int { return mainAs(m, Privileges{}, change) }
