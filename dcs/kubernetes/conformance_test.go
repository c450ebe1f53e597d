package kubernetes_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/kubernetes"
	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
)

// This suite uses Endpoints. The one for ConfigMaps is in package configmaps, so that both slow suites run in parallel.
func TestConformance(t *testing.T) {
	c := kubernetesserver.Start(t, 1)
	c.CreateNamespace("dcstest")
	h := dcstest.NewProxyHarness(t, []string{c.Addr(0)}, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		s, err := kubernetes.Open(ctx, kubernetes.Config{Addresses: addrs, Prefix: prefix, CACert: c.CACert(),
			Token: kubernetesserver.MemberToken, UseEndpoints: true, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		if err != nil {
			t.Fatalf("Open: %v", err)
		}
		return s
	})
	h.Restart = func(testing.TB) { c.Restart(0) }
	h.RecoveryTimeout, h.SingleServer = 30*time.Second, true
	h.CallTimeout = 15 * time.Second // all writers contend for one object, and the losers must read again
	if r := dcstest.Run(t, h); len(r.NotRun) > 0 {
		t.Errorf("not run: %v", r.NotRun)
	}
}
