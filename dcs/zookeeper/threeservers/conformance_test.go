// Package threeservers runs the conformance suite against three ZooKeeper servers, one of which fails. It is a separate
// package so that it runs in parallel with the backend's other tests.
package threeservers

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/zookeeper"
	"github.com/pgregent/pgregent/internal/testing/testserver/zookeeperserver"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// The suite runs through a Client, like the HA loop. The leader is alternately killed and frozen.
func TestConformance(t *testing.T) {
	const servers = 3
	e := zookeeperserver.Start(t, servers)
	h := dcstest.NewProxyHarness(t, e.Addrs(), func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
		defer cancel()
		s, err := zookeeper.Open(ctx, zookeeper.Config{Hosts: addrs, Prefix: prefix,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return dcsclient.New(s)
	})
	h.Restart = func(testing.TB) {
		for i := range servers {
			e.Restart(i)
		}
	}
	losses := 0
	h.LoseLeader = func(t testing.TB) func() {
		t.Helper()
		i := e.Leader()
		if losses++; losses%2 == 0 {
			e.Freeze(i)
			return func() { e.Thaw(i) }
		}
		e.Kill(i)
		return func() { e.Restart(i) }
	}
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
