package postgrestest

import (
	"os"
	"os/exec"
	"testing"
)

// reexecutedEnv is the environment variable that marks a test binary re-executed by Main as the unprivileged user.
const reexecutedEnv = "PGREGENT_TEST_REEXECUTED"

// Main runs the tests and returns the exit code. Call it from TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }
//
// PostgreSQL refuses to run as root. When run as root, Main executes a copy of the test binary as an unprivileged user
// ($PGREGENT_TEST_USER, postgres or nobody), with HOME and TMPDIR in a directory that this user owns. If TMPDIR is unset
// and /dev/shm has 4 GB free, that directory is in memory. For other users, and when fuzzing, the tests run in this
// process. The test process becomes a child subreaper, so that Server can wait for the backends of a killed postmaster.
// On systems other than Linux, Main only runs the tests.
//
// When run as root with CAP_SYS_ADMIN, Main also gives the tests a private IPC namespace and a private /dev/shm, so that
// the shared memory of a killed postmaster is freed when the tests exit. To inspect the files of a running test, use
// /proc/PID/root/dev/shm or set TMPDIR. /dev/shm is not replaced if the working directory, an argument or an environment
// variable refers to it.
//
// A coverage profile is copied back to the requested path. Other profiles are written only if the unprivileged user has
// permission.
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
//		if code := postgrestest.MainPrivileged(m, p); code != 0 {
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
