package sim

import (
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// Faults that an operator repairs by a documented procedure.

// replaceMachine destroys a machine with its data and its state, and replaces it as docs/tasks/members.md describes. It does
// so only if the others can elect a leader without it. Until the replacement has started, they have only temporary faults.
func (g *generator) replaceMachine(n *simcluster.Node) {
	r, w := g.rng, g.scenario.World()
	if !n.IsReplaceable() {
		g.healAndRestart()
		g.runCommand("run %v", randomDuration(r, time.Second, 15*time.Second))
	}
	if g.hasFailed() || !n.IsReplaceable() {
		return
	}
	other := w.Node(g.otherHosts(n.Host())[0])
	g.runCommand("lose-machine %s", n.Host())
	for range r.IntN(3) {
		g.runCommand("run %v", randomDuration(r, 0, pickRandom(r, time.Second, 10*time.Second)))
		g.injectFault(pickRandom(r, "kill", "kill-agent", "kill-postgres", "freeze", "cut", "cut-dcs", "lose-reply", "stop"), other, n)
	}
	g.runCommand("run %v", randomDuration(r, 0, 10*time.Second))

	// The removal needs a leader. If an earlier fault prevents that, the operator repairs it and repeats the command.
	for attempt := range 3 {
		if attempt == 0 {
			g.healAndRestart()
			g.runCommand("await-primary %v", g.recoveryTimeout())
		} else {
			g.endFaultsAndSettle()
		}
		g.runCommand("restart %s", other.Host())
		g.runCommand("remove-member %s %s", other.Host(), n.Host())
		g.runCommand("await-operator")
		if w.OperatorSucceeded() {
			g.runCommand("replace-machine %s", n.Host())
			return
		}
	}
}

// restoreEmbeddedDCS restores the embedded DCS from a backup, as docs/tasks/embedded-dcs.md describes.
func (g *generator) restoreEmbeddedDCS(to string) {
	r, w := g.rng, g.scenario.World()
	g.runCommand("back-up-dcs")
	if p := g.primaryHost(); p != "" && p != to && r.IntN(2) == 0 {
		g.runCommand("switchover %s %s", p, to)
	}
	g.runCommand("run %v", randomDuration(r, time.Second, 20*time.Second))
	g.sometimesInjectFault()
	if slices.ContainsFunc(w.Nodes(), (*simcluster.Node).IsLost) {
		return // The cluster would wait for that member, and the procedure continues with pgregent dcs recover.
	}
	leader := g.primaryHost()
	for _, host := range g.otherHosts(leader) {
		g.runCommand("stop %s", host)
	}
	if leader != "" {
		g.runCommand("run %v", randomDuration(r, 0, 2*time.Second))
		g.runCommand("stop %s", leader)
	}
	g.runCommand("run %v", randomDuration(r, 0, 10*time.Second))
	g.runCommand("restore-embedded-dcs")
	for _, host := range g.otherHosts("") {
		g.runCommand("run %v", randomDuration(r, 0, 12*time.Second))
		g.runCommand("restart %s", host)
	}
	g.healAndRestart()
	g.runCommand("await-primary %ds", 3*g.profile.ttl)
}

// healAndRestart heals the network and starts all stopped processes.
func (g *generator) healAndRestart() {
	g.runCommand("heal")
	if g.profile.hasWitness {
		g.runCommand("restart %s", witnessHost)
	}
	for _, n := range g.scenario.World().Nodes() {
		if !n.AgentRunning() {
			g.runCommand("restart %s", n.Host())
		}
	}
}
