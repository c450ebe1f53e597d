//go:build linux

package embedded

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

const (
	followInterval = 2 * time.Second
	// preferLocalBackoff keeps a local member that serves reads but is slow at writes from being tried all the time.
	preferLocalBackoff = 5 * time.Second
)

// OpenStore opens the cluster's keys through Endpoints(c). A long-lived store needs KeepEndpointsUpdated.
func OpenStore(ctx context.Context, c Config, log *slog.Logger) (*etcd.Store, error) {
	return etcd.Open(ctx, storeConfig(c, Endpoints(c), log))
}

func storeConfig(c Config, endpoints []string, log *slog.Logger) etcd.Config {
	// The backend's own discovery runs every five minutes, which is too slow for a growing cluster.
	return etcd.Config{Prefix: c.Prefix, Endpoints: endpoints, UseProxies: true, CACert: c.CACert, Cert: c.Cert,
		Key: c.Key, Logger: log}
}

// KeepEndpointsUpdated keeps the endpoints of a store equal to Endpoints(c) until ctx is done.
//
// It also returns the store to the local member once that has recovered. The store would otherwise stay with the
// member that it switched to. If that is on the primary's machine, its requests would time out during a failover.
//
// After a change of Config.CACert, it replaces the store's clients, which would keep trusting the previous CAs.
func KeepEndpointsUpdated(ctx context.Context, c Config, store *etcd.Store, log *slog.Logger) {
	tick := time.Tick(followInterval)
	var lastChange time.Time
	trusted, _ := os.ReadFile(c.CACert)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		known, _ := KnownMembers(c)
		if len(known) == 0 {
			continue // the state directory was lost; the store knows more than Config.Hosts
		}
		want, have := endpointsOf(c, known), store.Endpoints()
		membersChanged := !slices.Equal(slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(have)))
		leftLocal := want[0] == c.ClientURL() && have[0] != want[0] && time.Since(lastChange) > preferLocalBackoff
		cas, _ := os.ReadFile(c.CACert) // Reconfigure reports an unreadable file
		if !membersChanged && bytes.Equal(cas, trusted) && (!leftLocal || !servesLocally(ctx, c)) {
			continue
		}
		if err := store.Reconfigure(ctx, storeConfig(c, want, log)); err != nil {
			log.Debug("failed to update the endpoints of the embedded etcd", "error", err)
			continue
		}
		lastChange = time.Now()
		trusted = cas
		log.Info("updated the endpoints of the embedded etcd", "endpoints", want)
	}
}

// AwaitServing waits until the local member serves linearizable reads, or ctx is done.
func AwaitServing(ctx context.Context, c Config) {
	for ctx.Err() == nil && !servesLocally(ctx, c) {
		_ = osproc.Sleep(ctx, changeBackoff)
	}
}

// servesLocally reports whether the local member serves linearizable reads.
func servesLocally(ctx context.Context, c Config) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return CheckQuorum(ctx, c, []string{c.ClientURL()}) == nil
}
