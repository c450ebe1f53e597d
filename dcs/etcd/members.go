package etcd

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs/internal/hedged"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/problem"
)

const (
	// discoveryInterval is the time between two refreshes of etcd's member list. It is short, because a script can
	// replace all etcd members within half a minute. Refreshing only when an endpoint fails is not enough: the endpoint
	// in use may be the last one to be replaced, and then no known member is left to ask.
	discoveryInterval = 5 * time.Second
	discoveryTimeout  = 10 * time.Second
	hostProbeTimeout  = time.Second
)

// refreshMemberListIfDue refreshes the member list if it is old. It is called after a successful call, so an idle Store
// sends nothing.
func (s *Store) refreshMemberListIfDue() {
	if s.pool.currentConfig().UseProxies {
		return
	}
	now, last := int64(time.Since(s.createdAt)), s.lastDiscoveryAt.Load()
	if now-last < int64(discoveryInterval) || !s.lastDiscoveryAt.CompareAndSwap(last, now) {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(s.ctx, discoveryTimeout)
		defer cancel()
		if err := s.discoverEndpoints(ctx); err != nil && s.ctx.Err() == nil {
			s.config.Logger.DebugContext(ctx, "etcd: failed to list members", slog.Any("error", err))
		}
	}()
}

// discoverEndpoints adds the members' client URLs to the endpoints. Unreachable ones are harmless, because the configured
// endpoints come first.
func (s *Store) discoverEndpoints(ctx context.Context) error {
	resp, err := s.listMembers(ctx)
	if err != nil {
		return err
	}
	var urls []string
	for _, m := range resp.Members {
		if m.Name != "" && !m.IsLearner { // a member without a name has not started yet
			urls = append(urls, m.ClientURLs...)
		}
	}
	probe := Config{} // normalizes the URLs
	for _, u := range urls {
		if err := probe.addEndpoint(u); err != nil {
			s.config.Logger.DebugContext(ctx, "etcd: a member advertises an invalid client URL", slog.Any("error", err))
		}
	}
	s.pool.setDiscoveredEndpoints(probe.Endpoints)
	s.findStaleHosts(ctx, resp.Header.GetClusterId(), slices.Sorted(slices.Values(probe.Endpoints)))
	return nil
}

func (s *Store) listMembers(ctx context.Context) (*clientv3.MemberListResponse, error) {
	return hedgedCall(ctx, s, hedged.ReadOnly,
		func(ctx context.Context, _ *endpoint, cl *clientv3.Client) (*clientv3.MemberListResponse, error) {
			return cl.MemberList(ctx)
		})
}

// hostsCheck is the result of comparing the configured endpoints with those that etcd's members advertise.
type hostsCheck struct {
	compared []string // both lists
	problem  problem.Problem
}

// findStaleHosts records the configured endpoints that lead to no member. One that no member advertises may be another name for
// a member, so it is tried, though only when a list has changed or until the problem clears. SRV records are read at every start.
func (s *Store) findStaleHosts(ctx context.Context, clusterID uint64, advertised []string) {
	config := s.pool.currentConfig()
	check, last := hostsCheck{compared: slices.Concat(config.Endpoints, advertised)}, s.hostsCheck.Load()
	if last != nil && last.problem.Code == "" && slices.Equal(last.compared, check.compared) {
		return
	}
	stale := slices.DeleteFunc(slices.Clone(config.Endpoints), func(url string) bool {
		return config.SRV != "" || slices.Contains(advertised, url) || s.leadsToCluster(ctx, config, url, clusterID)
	})
	if len(stale) > 0 {
		check.problem = problem.Problem{Code: problemcode.DCSHostsStale, Facts: problem.Facts{Setting: "etcd3.hosts"},
			Cause: "no member of etcd advertises or responds at " + strings.Join(stale, ", ") + ", and a starting agent knows only the configured addresses",
			Action: problem.Action{Kind: actionkind.EditAndReload, Before: "if that server was replaced, ",
				Object: "update etcd3.hosts", After: "; the members advertise " + strings.Join(advertised, ", ")}}
	}
	s.hostsCheck.Store(&check)
}

// leadsToCluster reports whether a member of the cluster responds at url. It uses a Store of its own, because responses of another
// cluster at all configured endpoints would make the pool accept that cluster.
func (s *Store) leadsToCluster(ctx context.Context, config Config, url string, clusterID uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, hostProbeTimeout)
	defer cancel()
	config.Endpoints, config.UseProxies = []string{url}, true
	probe := newStore(config)
	defer func() { _ = probe.Close() }()
	probe.pool.tokens.copyLoginFrom(s.pool.tokens)
	resp, err := probe.listMembers(ctx)
	return err == nil && resp.Header.GetClusterId() == clusterID
}

// Warnings queries each endpoint's version and returns a message for each one with a known bug that affects leases or
// reads. Endpoints that do not respond are skipped. pgregent's lease protocol does not depend on etcd leases, so it can
// keep using such a server. Patroni does, so upgrade it if the cluster has Patroni members.
func (s *Store) Warnings(ctx context.Context) []string {
	var all []string
	for _, w := range parallel.Map(s.pool.list(), func(e *endpoint) string { return e.versionWarning(ctx) }) {
		if w != "" {
			all = append(all, w)
		}
	}
	return all
}

// versionWarning describes the known bugs of the endpoint's version. It returns "" if there are none or it does not
// respond.
func (e *endpoint) versionWarning(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	cl, _, err := e.connect()
	if err != nil {
		return ""
	}
	resp, err := pb.NewMaintenanceClient(cl.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		if first, _ := e.pool.preferred(); first != e {
			e.discardClient(cl) // otherwise gRPC would keep reconnecting
		}
		return ""
	}
	if bugs := knownBugs(resp.Version); len(bugs) > 0 {
		return fmt.Sprintf("%s runs etcd %s, which %s; upgrade it to the latest 3.5 or 3.6 release", e.url, resp.Version,
			strings.Join(bugs, ", and "))
	}
	return ""
}

// knownBugs describes the bugs of an etcd version that can revoke a live lease, report a revoked lease as renewed, or
// serve a stale read (hazards A7, A8, A13). fixed holds the first fixed patch release of 3.4, 3.5 and 3.6.
func knownBugs(version string) []string {
	var major, minor, patch int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return nil
	}
	var found []string
	for _, bug := range [...]struct {
		fixed [3]int
		what  string
	}{
		{[3]int{31, 13, 0}, "can let a former leader with a stalled disk revoke live leases (etcd issue 15247)"},
		{[3]int{38, 23, 5}, "may report a revoked lease as renewed (etcd pull request 20590)"},
		{[3]int{42, 28, 9}, "may return stale data after it was paused (etcd issue 20418)"},
	} {
		if major < 3 || major == 3 && (minor < 4 || minor <= 6 && patch < bug.fixed[minor-4]) {
			found = append(found, bug.what)
		}
	}
	return found
}
