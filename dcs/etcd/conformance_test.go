package etcd_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
)

// open opens a Store that is closed when the test ends.
func open(t testing.TB, c etcd.Config) *etcd.Store {
	t.Helper()
	if c.Prefix == "" {
		c.Prefix = "/service/test"
	}
	if c.Logger == nil {
		c.Logger = logger(t)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	s, err := etcd.Open(ctx, c)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// logger writes to the log of the test.
func logger(t testing.TB) *slog.Logger {
	t.Helper()
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelInfo}))
}

// The three-member suite is in package threemembers, so that both slow suites run in parallel.
//
//make:ci
func TestConformanceOneMember(t *testing.T) {
	c := etcdserver.Start(t, 1)
	h := dcstest.NewProxyHarness(t, []string{c.Addr(0)}, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		// The member's advertised address would bypass the proxy.
		return open(t, etcd.Config{Endpoints: addrs, Prefix: prefix, UseProxies: true})
	})
	h.Restart = func(testing.TB) { c.Restart(0) }
	h.Sessions, h.SingleServer = 1000, true
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
