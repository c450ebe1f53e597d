package agent

import (
	"context"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// replicationProbeClient is a peers.Client that can make a member test its replication connections.
type replicationProbeClient interface {
	ReplicationProbes(ctx context.Context, apiURL string) (api.Probes, error)
}

// ProbeReplication is like Probe, but tests only the replication connections to other members. Calls may overlap.
func (n *Node) ProbeReplication(ctx context.Context) api.Probes {
	r := n.Report()
	options := feature.ProbeOptions{Peers: replicationSources(r, otherMembers(r))}
	return api.Probes{Member: r.Name, Results: n.probePostgres(ctx, r, options)}
}

// checkMembersCanStreamFrom refuses a switchover to a candidate that other members could not follow; see
// api.CheckMembersCanFollow.
func (n *Node) checkMembersCanStreamFrom(ctx context.Context, candidate string) error {
	client, hasClient := n.cfg.Peers.(replicationProbeClient)
	canProbe := hasClient && feature.Of(n.deps.Postgres.Capabilities()).Probe != nil
	if !canProbe || n.store.Failover.AllowDegraded {
		return nil
	}
	state := n.store.Cluster
	probe := func(ctx context.Context, m cluster.Member) (api.Probes, error) {
		return sched.Do(n.host, func() (api.Probes, error) {
			return sched.CallUserCode(ctx, n.host, peerRequestGrace, func() (api.Probes, error) {
				if m.Name == n.cfg.Name { // A member behind a proxy may be unable to reach its own API.
					return n.ProbeReplication(ctx), nil
				}
				return client.ReplicationProbes(ctx, m.APIURL)
			})
		})
	}
	return sched.CallErr(n.host, func() error { return api.CheckMembersCanFollow(ctx, state, candidate, probe) })
}
