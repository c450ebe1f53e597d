package pgtest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/pgregent/pgregent/internal/sys/osproc"
)

// Versions returns the PostgreSQL major versions to test: 15, and each of 16 to 19 whose programs are in
// $PGREGENT_PG<major> or in Debian's location. PGREGENT_PG_ONLY limits the list to one version.
func Versions() []string {
	if only := os.Getenv("PGREGENT_PG_ONLY"); only != "" {
		return []string{only}
	}
	var versions []string
	for _, major := range []string{"15", "16", "17", "18", "19"} {
		if _, found := findBinDir(major); found || major == "15" {
			versions = append(versions, major)
		}
	}
	return versions
}

// NewestVersion returns the last of Versions, for tests whose outcome does not depend on the version.
func NewestVersion() string {
	all := Versions()
	return all[len(all)-1]
}

// BinDir returns the bin directory of a PostgreSQL version. If it is not installed, the test is skipped, or fails if
// PGREGENT_REQUIRE is 1.
func BinDir(t testing.TB, major string) string {
	t.Helper()
	requireLinux(t)
	dir, found := findBinDir(major)
	if !found {
		SkipOrFail(t, fmt.Sprintf("PostgreSQL %s is not installed: set PGREGENT_PG%s to its bin directory", major, major))
	}
	return dir
}

// SkipOrFail skips the test because of a missing prerequisite. It fails the test instead if PGREGENT_REQUIRE is 1, as
// "make test" sets it.
func SkipOrFail(t testing.TB, missing string) {
	t.Helper()
	if prerequisitesRequired() {
		t.Fatal(missing)
	}
	t.Skip(missing)
}

func prerequisitesRequired() bool { return os.Getenv("PGREGENT_REQUIRE") == "1" }

func requireLinux(t testing.TB) {
	t.Helper()
	if !osproc.Supported {
		SkipOrFail(t, "real PostgreSQL servers are supported only on Linux")
	}
}

func findBinDir(major string) (dir string, found bool) {
	for _, dir := range []string{os.Getenv("PGREGENT_PG" + major), filepath.Join("/usr/lib/postgresql", major, "bin")} {
		if dir == "" {
			continue
		}
		if info, err := os.Stat(filepath.Join(dir, "postgres")); err == nil && info.Mode().IsRegular() {
			return dir, true
		}
	}
	return "", false
}

// FreePort returns an unused TCP port on 127.0.0.1. The port is below the ephemeral range
// (net.ipv4.ip_local_port_range), so an outgoing connection cannot take it. An abstract Unix socket named after the
// port reserves it against other test processes until this process exits.
func FreePort(t testing.TB) int {
	t.Helper()
	requireLinux(t)
	const from, to = 10240, 32768
	var err error
	for range 100 {
		port := from + rand.IntN(to-from)
		var claim, l net.Listener
		if claim, err = new(net.ListenConfig).Listen(t.Context(), "unix",
			fmt.Sprintf("@pgregent-test-port-%d", port)); err != nil {
			continue
		}
		reservedPorts.Store(port, claim) // the garbage collector would close an unreferenced listener
		if l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			_ = l.Close()
			return port
		}
	}
	t.Fatalf("find a free port: %v", err)
	return 0
}

// reservedPorts holds the reservations of the ports that FreePort has returned.
var reservedPorts sync.Map
