package agent

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// Probe tests what this member must be able to do, and returns by the deadline of ctx. It runs outside the HA loop, and no
// decision depends on its results. Calls must not overlap.
func (n *Node) Probe(ctx context.Context) api.Probes {
	probes := api.Probes{Member: n.cfg.Name}
	n.host.Do(func() { probes.Results = n.probeMonitor.runOnRequest(ctx, n.runProbes) })
	return probes
}

// runProbes is the node's probeFunc.
func (n *Node) runProbes(ctx context.Context, repeated bool) []feature.ProbeResult {
	r := n.Report()
	var others []cluster.Member
	if !repeated {
		others = otherMembers(r)
	}
	isLeader := r.Cluster.Leader.Name == r.Name
	isPrimary := isLeader && r.Server.RunsAsPrimary()
	options := feature.ProbeOptions{Commit: isPrimary && !r.Cluster.Config.StandbyCluster, Login: isLeader || !r.Tags.NoFailover(),
		Peers: replicationSources(r, others), Rewind: true, NextStart: !repeated, Repeated: repeated}
	var state feature.ProbeResult
	var guard, links, dcsLinks, routes []feature.ProbeResult
	var wg sync.WaitGroup
	wg.Go(func() { state = n.probeStateDir(ctx) })
	wg.Go(func() { links = n.probeAPIs(ctx, others) })
	if !repeated {
		wg.Go(func() { guard = n.probeGuard(ctx) })
		wg.Go(func() { dcsLinks = n.probeDCSPeers(ctx) })
	}
	wg.Go(func() { routes = n.probeCallbackRoutes(ctx) })
	results := n.probePostgres(ctx, r, options)
	wg.Wait()
	return slices.Concat(append(results, state), guard, links, dcsLinks, routes)
}

func otherMembers(r *api.Report) []cluster.Member {
	return slices.DeleteFunc(slices.Clone(r.Cluster.Members), func(m cluster.Member) bool { return m.Name == r.Name })
}

func untestedProbeResults(outcome feature.ProbeOutcome, why, remedy string) []feature.ProbeResult {
	return []feature.ProbeResult{{Kind: feature.ProbeLogin, Outcome: outcome, Error: why, Remedy: remedy}}
}

func (n *Node) probePostgres(ctx context.Context, r *api.Report, options feature.ProbeOptions) []feature.ProbeResult {
	prober := feature.Of(n.deps.Postgres.Capabilities()).Probe
	isRunning := r.Server.Responding || r.Writable
	switch {
	case prober == nil:
		return untestedProbeResults(feature.ProbeSkipped, "the controller runs no probes", "implement postgres.Prober")
	case !isRunning || r.Cluster.InUpgradeCutover(): // pg_upgrade must find no new WAL and no other session.
		return untestedProbeResults(feature.ProbeUnknown, "PostgreSQL is not in service", "run `pgregent check` again")
	}
	return prober.Probe(ctx, options)
}

func replicationSources(r *api.Report, others []cluster.Member) (sources []postgres.Source) {
	for _, m := range others {
		if host, port := m.HostPort(); host != "" && !r.Tags.NoStream() {
			sources = append(sources, postgres.Source{Name: m.Name, Host: host, Port: port})
		}
	}
	return sources
}

// probeStateDir replaces a file in the same way as the state is saved. The periodic probe only overwrites one, which works
// even in a directory that is not writable.
func (n *Node) probeStateDir(ctx context.Context) feature.ProbeResult {
	var err error
	n.host.Do(func() { err = n.stateDir.Save(ctx, "state-probe", []byte("\n")) })
	return probeResultFromError(api.ProbeState, "", err, "free space on its file system, correct its permissions, or repair the disk")
}

// probeGuard requests the guard's state. The loop of an idle standby does so only once in loop_wait.
func (n *Node) probeGuard(ctx context.Context) (results []feature.ProbeResult) {
	n.host.Do(func() {
		if n.guard.PID == 0 { // The agent has not connected to one yet.
			return
		}
		_, err := n.guard.Client.State(ctx)
		results = append(results, probeResultFromError(api.ProbeGuard, "", err, n.guard.UnresponsiveRemedy()))
	})
	return results
}

// probeAPIs polls the members as an election would. It repeats a failed poll once, because the timeout is short.
func (n *Node) probeAPIs(ctx context.Context, members []cluster.Member) (results []feature.ProbeResult) {
	const remedy = "repair the network between them; check firewalls, certificates and restapi.connect_address"
	var failed []cluster.Member
	for i, poll := range n.PollMembers(ctx, members) {
		if poll.Err != nil {
			failed = append(failed, members[i])
		} else {
			results = append(results, probeResultFromError(api.ProbeAPI, poll.Member, nil, ""))
		}
	}
	for _, poll := range n.PollMembers(ctx, failed) {
		results = append(results, probeResultFromError(api.ProbeAPI, poll.Member, poll.Err, remedy))
	}
	return results
}

func (n *Node) probeDCSPeers(ctx context.Context) (results []feature.ProbeResult) {
	const remedy = "repair the network between them; allow the DCS's peer port in every firewall"
	if n.cfg.ProbeDCSPeers == nil {
		return nil
	}
	var outcomes map[string]error
	var err error
	n.host.Do(func() {
		outcomes, err = sched.CallUserCode(ctx, n.host, sched.UserCodeGrace,
			func() (map[string]error, error) { return n.cfg.ProbeDCSPeers(ctx), nil })
	})
	if err != nil {
		return []feature.ProbeResult{{Kind: api.ProbeDCSPeer, Outcome: feature.ProbeUnknown, Error: err.Error(),
			Remedy: "run `pgregent check --timeout 30s`"}}
	}
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		results = append(results, probeResultFromError(api.ProbeDCSPeer, name, outcomes[name], remedy))
	}
	return results
}

func probeResultFromError(kind feature.ProbeKind, target string, err error, remedy string) feature.ProbeResult {
	if certificateRejectionReason(err) != "" {
		remedy = "correct the certificate of " + target + ", or restore the CA file on this member (ca.crt in pki.dir, or cacert)"
	}
	if err != nil {
		return feature.ProbeResult{Kind: kind, Target: target, Outcome: feature.ProbeFailed, Error: err.Error(), Remedy: remedy}
	}
	return feature.ProbeResult{Kind: kind, Target: target, Outcome: feature.ProbePassed}
}
