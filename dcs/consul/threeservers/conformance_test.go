// Package threeservers runs the conformance suite against three Consul servers, one of which fails. It is a separate
// package so that it runs in parallel with the backend's other tests.
package threeservers

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/internal/testing/testserver/consulserver"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// The suite runs through a Client, like the HA loop. The leader is alternately killed and frozen.
func TestConformance(t *testing.T) {
	const servers = 3
	// With Consul's default of 10 s, the cases that wait for a session to expire would take minutes.
	const minTTL = 2 * time.Second
	c := consulserver.StartWith(t, consulserver.Options{Servers: servers,
		Config: map[string]any{"session_ttl_min": minTTL.String()}})
	var addrs []string
	for i := range servers {
		addrs = append(addrs, c.Addr(i))
	}
	h := dcstest.NewProxyHarness(t, addrs, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		s, err := consul.Open(ctx, consul.Config{
			Addresses: addrs, Prefix: prefix, SessionTTLMin: minTTL,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return dcsclient.New(s)
	})
	h.Restart = func(testing.TB) {
		for i := range servers {
			c.Restart(i)
		}
	}
	// A restarted server waits for its old term to pass before it becomes the leader or follows one.
	h.RecoveryTimeout = 30 * time.Second
	h.Sessions = 1000
	losses := 0
	h.LoseLeader = func(t testing.TB) func() {
		t.Helper()
		i := c.Leader()
		if losses++; losses%2 == 0 {
			c.Freeze(i)
			return func() { c.Thaw(i) }
		}
		c.Kill(i)
		return func() { c.Restart(i) }
	}
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
