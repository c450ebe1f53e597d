// Package e2e tests complete clusters with real PostgreSQL servers, DCS servers and daemons.
package e2e

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

func TestMain(m *testing.M) {
	fence.Main() // the library's nodes re-execute this binary as their guards
	os.Exit(rig.WithEmbeddedEtcd("Init|Join|CertificateRenewal", func() int {
		remove, err := rig.BuildNonFencingGuard()
		if err != nil {
			fmt.Fprintln(os.Stderr, "e2e:", err)
			return 2
		}
		defer remove()
		if err := mountSmallDisk(); err != nil {
			fmt.Fprintln(os.Stderr, "e2e: failed to mount a small file system; skipping the full-disk tests:", err)
		}
		if code := runNetworkTests(m); code != 0 {
			return code
		}
		return postgrestest.Main(m)
	}))
}

// runNetworkTests runs the tests that need a rig.Net, if the environment supports one.
func runNetworkTests(m *testing.M) int {
	if os.Geteuid() != 0 {
		return 0
	}
	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e: TUN devices are unavailable; skipping the multi-site tests:", err)
		return 0
	}
	_ = tun.Close()
	return pgtest.MainPrivileged(m, pgtest.Privileges{Network: true,
		Caps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_DAC_OVERRIDE, unix.CAP_NET_RAW, unix.CAP_SYS_NICE}})
}
