package simcluster

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/core/fencerules"
	"github.com/pgregent/pgregent/postgres"
)

// onAgentConnected tells the fencing rules that an agent has connected, and remembers its DCS for a later release of
// the lease.
func (g *guard) onAgentConnected(a *agent) {
	g.agent = a
	g.agentStore = a.store.dcs
	g.rules.AgentConnected(g.n.w.opt.AgentGracePeriod)
}

// onAgentLost is called when an agent's connection closes. An agent that exited gracefully has already disconnected.
func (g *guard) onAgentLost(a *agent) {
	if g.agent == a {
		g.agent = nil
		g.rules.AgentLost(g.n.clock())
		g.applyEffectsAndReportProcesses(nil)
	}
}

// startLeaseReleaser starts the process that releases the lease of a closed epoch. Like an agent, it has a DCS client and
// runs production code. It outlives the guard.
func (g *guard) startLeaseReleaser(e fencerules.ReleaseLease) {
	n, w := g.n, g.n.w
	n.terminateLeaseReleaser()
	a := &agent{process: process{n: n}, w: w}
	a.host, a.store = &coroutineHost{p: &a.process}, &storeClient{a: a, dcs: g.agentStore}
	n.releaser = a
	ended := fence.ClosedEpoch{Nonce: g.nonce, Epoch: e.Epoch, Proof: string(e.Proof)}
	a.host.Go(func() {
		gen, _ := a.host.WithTimeout(context.Background(), 20*time.Second)
		for a.host.sleep(gen, w.randomDuration(20*time.Millisecond, 100*time.Millisecond, time.Second)) == nil {
			if n.disk.dataState != postgres.DataReady {
				return
			}
			call, _ := a.host.WithTimeout(gen, 3*time.Second)
			err := ha.ReleaseLeaseForGuard(call, a.store, n.controlData(), ended)
			if err == nil {
				w.logf(n, "guard: released the lease of epoch %d, if it still held it", ended.Epoch)
				return
			}
		}
	})
}

func (n *Node) terminateLeaseReleaser() {
	if n.releaser != nil {
		n.releaser.terminate()
		n.releaser = nil
	}
}
