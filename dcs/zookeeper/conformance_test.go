package zookeeper_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/zookeeper"
	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
)

// open opens a Store that is closed when the test ends.
func open(t testing.TB, c zookeeper.Config) *zookeeper.Store {
	t.Helper()
	if c.Prefix == "" {
		c.Prefix = "/service/test"
	}
	if c.Logger == nil {
		c.Logger = logger(t)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	s, err := zookeeper.Open(ctx, c)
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
	e := zookeeperserver.Start(t, 1)
	h := dcstest.NewProxyHarness(t, e.Addrs(), func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		return open(t, zookeeper.Config{Hosts: addrs, Prefix: prefix})
	})
	h.Restart = func(testing.TB) { e.Restart(0) }
	h.SingleServer = true
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
