package consul_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/internal/testing/testserver/consulserver"
)

// open opens a Store that is closed when the test ends.
func open(t testing.TB, c consul.Config) *consul.Store {
	t.Helper()
	if c.Prefix == "" {
		c.Prefix = "/service/test"
	}
	if c.Logger == nil {
		c.Logger = logger(t)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	s, err := consul.Open(ctx, c)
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

// The three-server suite is in package threeservers, so that both slow suites run in parallel.
func TestConformanceOneServer(t *testing.T) {
	// With Consul's default of 10 s, the cases that wait for a session to expire would take minutes.
	const least = 2 * time.Second
	c := consulserver.StartWith(t, consulserver.Options{Config: map[string]any{"session_ttl_min": least.String()}})
	h := dcstest.NewProxyHarness(t, []string{c.Addr(0)}, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		return open(t, consul.Config{Addresses: addrs, Prefix: prefix, SessionTTLMin: least})
	})
	h.Restart = func(testing.TB) { c.Restart(0) }
	h.RecoveryTimeout = 30 * time.Second
	h.Sessions, h.SingleServer = 1000, true
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
