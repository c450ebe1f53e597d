package daemon

import (
	"context"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// prefetchMemberAddresses keeps the addresses of all members known until ctx is done, because any of them may become the leader
// during a DNS outage.
func prefetchMemberAddresses(ctx context.Context, node *ha.Node) {
	hostcache.Prefetch(ctx, func() (servers []string) {
		for _, m := range nodeaccess.Agent(node).Report().Cluster.KnownMembers(true) {
			servers = append(servers, m.APIURL, m.ConnURL)
		}
		return servers
	})
}

// prefetchEtcdAddresses is like prefetchMemberAddresses for the members of the embedded DCS, which include the witnesses.
func prefetchEtcdAddresses(ctx context.Context, c embedded.Config) {
	hostcache.Prefetch(ctx, func() (servers []string) {
		members, _ := embedded.KnownMembers(c) // The file is missing only before etcd has joined.
		for _, m := range members {
			servers = append(servers, m.ClientURLs...)
			servers = append(servers, m.PeerURLs...)
		}
		return servers
	})
}
