// Package threemembers runs the conformance suite against three etcd members, one of which fails. It is a separate
// package so that it runs in parallel with the backend's other tests.
package threemembers

import (
	"context"
	"log/slog"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// The suite runs through a Client, like the HA loop. The leader is alternately killed and frozen.
func TestConformance(t *testing.T) {
	const members = 3
	c := etcdserver.Start(t, members)
	var addrs []string
	for i := range members {
		addrs = append(addrs, c.Addr(i))
	}
	h := dcstest.NewProxyHarness(t, addrs, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		// The members' advertised addresses would bypass the proxies.
		s, err := etcd.Open(ctx, etcd.Config{Endpoints: addrs, Prefix: prefix, UseProxies: true,
			Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return dcsclient.New(s)
	})
	h.Sessions = 1000
	h.Restart = func(testing.TB) {
		for i := range members {
			c.Restart(i)
		}
	}
	losses := 0
	h.LoseLeader = func(t testing.TB) func() {
		t.Helper()
		i := leader(t, c)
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

// leader returns the index of the etcd leader.
func leader(t testing.TB, c *etcdserver.Cluster) int {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	cl, err := clientv3.New(clientv3.Config{Endpoints: c.URLs(), Context: ctx, DialTimeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cl.Close() }()
	for i, url := range c.URLs() {
		if s, err := cl.Status(ctx, url); err == nil && s.Leader == s.Header.MemberId {
			return i
		}
	}
	t.Fatal("the etcd cluster has no leader")
	return 0
}
