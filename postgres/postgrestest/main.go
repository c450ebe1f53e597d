package postgrestest

import (
	"testing"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
)

// Main runs the tests and returns the exit code. Call it from TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(postgrestest.Main(m)) }
//
// PostgreSQL refuses to run as root. When run as root, Main executes a copy of the test binary as an unprivileged user
// ($PGREGENT_TEST_USER, postgres or nobody), with HOME and TMPDIR in a directory that this user owns. If TMPDIR is unset
// and /dev/shm has 4 GB free, that directory is in memory. For other users, and when fuzzing, the tests run in this
// process. The test process becomes a child subreaper, so that it can wait for the backends of a killed postmaster.
// On systems other than Linux, Main only runs the tests.
//
// When run as root with CAP_SYS_ADMIN, Main also gives the tests a private IPC namespace and a private /dev/shm, so that
// the shared memory of a killed postmaster is freed when the tests exit. To inspect the files of a running test, use
// /proc/PID/root/dev/shm or set TMPDIR. /dev/shm is not replaced if the working directory, an argument or an environment
// variable refers to it.
//
// A coverage profile is copied back to the requested path. Other profiles are written only if the unprivileged user has
// permission.
func Main(m *testing.M) int { return pgtest.Main(m) }

// NewestVersion returns the latest major version of PostgreSQL, from 15 to 19, whose programs are in $PGREGENT_PG<major> or
// in Debian's location, and "15" if there is none. PGREGENT_PG_ONLY overrides it.
func NewestVersion() string { return pgtest.NewestVersion() }

// BinDir returns the bin directory of a PostgreSQL version. If it is not installed, the test is skipped, or fails if
// PGREGENT_REQUIRE is 1.
func BinDir(t testing.TB, major string) string {
	t.Helper()
	return pgtest.BinDir(t, major)
}

// FreePort returns an unused TCP port on 127.0.0.1, below the ephemeral range. It is reserved against other calls, also in
// other processes, until this process exits.
func FreePort(t testing.TB) int {
	t.Helper()
	return pgtest.FreePort(t)
}
