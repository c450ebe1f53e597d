package sim

import "time"

// Faults that consist of several commands.

// freezeReceiver stalls a standby's WAL receiver, usually before or during a switchover to that standby.
func (g *generator) freezeReceiver(to string) {
	r := g.r
	g.do("freeze-receiver %s %v", to, randomDuration(r, time.Second, 20*time.Second))
	if p := g.primary(); p != "" && p != to && r.IntN(3) > 0 {
		g.do("switchover %s %s", p, to)
		g.do("run %v", randomDuration(r, 0, 200*time.Millisecond))
		g.do("freeze-receiver %s %v", to, randomDuration(r, 0, 20*time.Second))
	}
}

// restoreLease restores the lease record from a backup that may predate the current leader.
func (g *generator) restoreLease(to string) {
	r := g.r
	g.do("back-up-lease")
	if p := g.primary(); p != "" && p != to {
		g.do("switchover %s %s", p, to)
	}
	g.do("run %v", randomDuration(r, time.Second, 20*time.Second))
	g.do("restore-lease")
}

// restoreDCS restores all keys from a snapshot that may be a leader older. One agent may be down in between.
func (g *generator) restoreDCS(down, to string) {
	r := g.r
	action := pick(r, "", "stop", "kill-agent")
	if action != "" {
		g.do("%s %s", action, down)
		g.do("run %v", randomDuration(r, 0, 2*time.Second))
	}
	g.do("back-up-dcs")
	if p := g.primary(); p != "" && p != to && r.IntN(2) == 0 {
		g.do("switchover %s %s", p, to)
	}
	g.do("run %v", randomDuration(r, time.Second, 20*time.Second))
	g.do("restore-dcs")
	if action != "" {
		g.do("restart %s", down)
	}
}

// follow turns the cluster into a standby cluster of a remote cluster for a while.
func (g *generator) follow() {
	r := g.r
	if g.scenario.World().Node("o") == nil {
		if g.primary() == "" { // the remote cluster would get a different system identifier
			return
		}
		g.do("add-remote o")
		g.do("run %v", randomDuration(r, 0, 3*time.Second))
	}
	if r.IntN(3) == 0 {
		g.do("promote-remote o") // unplanned: both clusters accept writes
		g.do("run %v", randomDuration(r, 0, 3*time.Second))
	}
	g.do("standby-cluster o")
	g.do("run %v", randomDuration(r, 0, 10*time.Second))
	if r.IntN(3) > 0 {
		g.do("promote-remote o")
		g.do("run %v", randomDuration(r, 0, 10*time.Second))
	}
	// An operator would not hand over to a site without a running server, or leave two sites following each other.
	to := pick(r, g.scenario.World().Nodes()...)
	swap := r.IntN(2) == 0 && !to.Stopped()
	if swap {
		g.do("demote-remote o %s", to.Host())
		g.do("run %v", randomDuration(r, 0, 3*time.Second))
	}
	if r.IntN(3) > 0 || swap {
		g.do("standby-cluster off")
	}
}
