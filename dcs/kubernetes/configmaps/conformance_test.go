// Package configmaps runs the conformance suite with ConfigMaps, against two API servers of which one fails. It is a
// separate package so that it runs in parallel with the backend's other tests.
package configmaps

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/kubernetes"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// The suite runs through a Client, like the HA loop. The servers share their data, and are killed and frozen in turn.
func TestConformance(t *testing.T) {
	const servers = 2
	c := kubernetesserver.Start(t, servers)
	c.CreateNamespace("dcstest")
	h := dcstest.NewProxyHarness(t, []string{c.Addr(0), c.Addr(1)}, func(t testing.TB, addrs []string,
		prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		s, err := kubernetes.Open(ctx, kubernetes.Config{Addresses: addrs, Prefix: prefix, CACert: c.CACert(),
			Token: kubernetesserver.MemberToken, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return dcsclient.New(s)
	})
	h.Restart = func(testing.TB) {
		var all sync.WaitGroup
		for i := range servers {
			all.Go(func() { c.Restart(i) })
		}
		all.Wait()
	}
	h.RecoveryTimeout = 30 * time.Second
	h.CallTimeout = 15 * time.Second // see package kubernetes
	losses := 0
	h.LoseLeader = func(testing.TB) func() {
		i := losses / 2 % servers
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
