package server

import (
	"context"
	"log/slog"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// TestConformance runs the DCS suite on three members. The raft leader is alternately killed and frozen.
func TestConformance(t *testing.T) {
	all := newCluster(t, 3)
	var addrs []string
	for _, n := range all {
		addrs = append(addrs, n.ConnectAddress)
	}
	h := dcstest.NewProxyHarness(t, addrs, func(t testing.TB, addrs []string, prefix string) dcs.Store {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		s, err := etcd.Open(ctx, etcd.Config{Endpoints: addrs, Protocol: "https", Prefix: prefix, UseProxies: true,
			CACert: all[0].CACert, Cert: all[0].Cert, Key: all[0].Key, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		require.NoError(t, err)
		return dcsclient.New(s)
	})
	h.Ignore = []string{"cmd/internal/embedded.", "os/exec."} // the supervisors
	h.Restart = func(t testing.TB) {
		for _, n := range all {
			require.NoError(t, embedded.StopServer(context.Background(), n.Config)) // its supervisor restarts it
			awaitVoters(t, all...)
		}
	}
	losses := 0
	h.LoseLeader = func(t testing.TB) func() {
		n := raftLeader(t, all)
		if losses++; losses%2 == 0 {
			n.signal(syscall.SIGSTOP)
			return func() { n.signal(syscall.SIGCONT); awaitVoters(t, all...) }
		}
		n.kill()
		return func() { n.start(); awaitVoters(t, all...) }
	}
	require.Empty(t, dcstest.Run(t, h).NotRun)
}
