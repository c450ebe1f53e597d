package main

import (
	"net"
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(main)
	if os.Geteuid() == 0 {
		p := pgtest.Privileges{Network: true, Caps: []uintptr{unix.CAP_NET_RAW}}
		if code := pgtest.MainPrivileged(m, p); code != 0 {
			os.Exit(code)
		}
	}
	os.Exit(postgrestest.Main(m))
}

// TestPrivilegedAddress checks, in a private network namespace, that the address is assigned while the member is the
// leader.
func TestPrivilegedAddress(t *testing.T) {
	const address = "10.99.0.9/32"
	has := func() bool {
		all, err := net.InterfaceAddrs()
		return err == nil && slices.ContainsFunc(all, func(a net.Addr) bool { return a.String() == address })
	}
	member := program.StartMember(t, "pg1", etcdserver.Start(t, 1).URLs()[0], address, "lo")
	program.WaitUntil(t, "the address is assigned", has)
	member.Stop()
	program.WaitUntil(t, "the address is removed", func() bool { return !has() })
}
