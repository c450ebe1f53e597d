package simcluster

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// each makes a command of something that is done to one node, or several.
func each(do func(*Node)) func(*words) {
	return func(a *words) {
		want(a.more())
		for _, n := range a.nodes() {
			do(n)
		}
	}
}

// lasting makes a command of something that is done to one node with a duration.
func lasting(do func(*Node, time.Duration)) func(*words) {
	return func(a *words) {
		n, d := a.node(), a.span()
		do(n, d)
	}
}

func (s *Story) nodeCommands() map[string]func(*words) {
	return map[string]func(*words){
		"kill":              each((*Node).Kill),
		"kill-agent":        each((*Node).KillAgent),
		"kill-guard":        each((*Node).KillGuard),
		"kill-postgres":     each((*Node).KillPostgres),
		"kill-postmaster":   each((*Node).KillPostmaster),
		"restart":           each((*Node).Start),
		"stop":              each((*Node).Stop),
		"wipe":              each((*Node).Wipe),
		"snapshot":          each((*Node).takeSnapshot),
		"roll-back":         rollBack,
		"restore-backup":    restoreBackup,
		"lose-state":        each(func(n *Node) { clear(n.files) }),
		"forget":            each(func(n *Node) { delete(n.files, "voter.json") }),
		"lose-events":       each((*Node).LoseEvents),
		"freeze":            lasting((*Node).Freeze),
		"freeze-guard":      lasting((*Node).FreezeGuard),
		"freeze-postmaster": lasting((*Node).FreezePostmaster),
		"pause-node":        lasting((*Node).Pause),
		"freeze-receiver":   lasting((*Node).FreezeReceiver),
		"block-replay":      each(func(n *Node) { n.holdReplay(replayBlocked) }),
		"slow-replay":       each(func(n *Node) { n.holdReplay(replaySlow) }),
		"hang-replay":       each(func(n *Node) { n.holdReplay(replayHung) }),
		"break-checkpoints": each(func(n *Node) { n.checkpointPanics = true }),
		"slow-store":        lasting(func(n *Node, d time.Duration) { n.slowStore = d }),
		"slow-wal":          lasting(func(n *Node, d time.Duration) { n.walDelay = d }),
		"lose-reply":        each(func(n *Node) { n.loseReply++ }),
		"write":             s.write,
		"busy":              lasting(s.busy),
		"start-by-hand":     each(s.startByHand),
		"drift":             func(a *words) { a.node().drift(a.rate()) },
		"cut":               cut,
		"heal":              heal,
		"tag":               tag,
		"fail":              fail,
		"break":             breakServer,
		"mend":              each(mend),
		"fill":              each(func(n *Node) { n.broken = brokenFull; n.wake() }),
		"unmount":           each(func(n *Node) { n.unmounted = true; n.wake() }),
		"mount":             each(func(n *Node) { n.unmounted = false; n.wake() }),
		"swap":              swap,
		"patroni":           func(a *words) { a.add(true) },
		"join":              func(a *words) { a.add(false) },
		"twin":              func(a *words) { a.w.AddNode(a.newName(), a.next(), false).Start() },
		"outside":           outside,
		"promote-outside":   each(promoteOutside),
		"demote-outside":    demoteOutside,
		"restart-postgres":  restartPostgres,
		"schedule-restart":  scheduleRestart,
		"forge":             s.forge,
		"problems":          each(s.showProblems),
		"reinit":            reinit,
		"cancel-reinit": each(func(n *Node) {
			n.do(func(_ context.Context, m *ha.Node) { m.CancelReinitialize() })
		}),
		"pending-restart":   each(func(n *Node) { n.pendingRestart = true }),
		"wal-removed":       each(func(n *Node) { n.starved = true; n.wake() }),
		"parameter-too-low": each(func(n *Node) { n.tooLow = true; n.wake() }),
	}
}

// LoseEvents takes the files away in which the member remembers its past. An agent that runs knows the last part still.
func (n *Node) LoseEvents() {
	maps.DeleteFunc(n.files, func(name string, _ []byte) bool { return strings.HasPrefix(name, "events.json") })
}

// Stop asks the agent to hand over and end, as SIGTERM does.
func (n *Node) Stop() {
	switch a := n.agent; {
	case a == nil:
	case n.isPatroni:
		n.KillAgent()
		n.pgStop(func() {})
	default:
		a.stop = true
		a.run(a.node.Stop)
	}
}

// Wipe loses the data directory: the server that runs in it crashes.
func (n *Node) Wipe() {
	n.pgKill("crashed: the data directory is gone")
	n.disk = disk{data: postgres.DataEmpty}
}

func (s *Story) write(a *words) {
	n, bytes := a.node(), uint64(100)
	if a.more() {
		bytes = must(strconv.ParseUint(a.next(), 10, 64))
	}
	if !n.Writable() {
		s.print("%s refuses the write", n.host)
		return
	}
	n.Write(wal.LSN(bytes))
	if len(n.pg.waiting) > 0 {
		s.print("%s waits for a standby with %s", n.host, position(n.disk.tip))
		return
	}
	s.print("%s acknowledges %s", n.host, position(n.disk.tip))
}

func (s *Story) busy(n *Node, d time.Duration) {
	if !n.Busy(d) {
		s.print("%s refuses the statement", n.host)
	}
}

func (s *Story) startByHand(n *Node) {
	if !n.StartByHand() {
		s.print("%s cannot be started", n.host)
	}
}

// cut cuts a node from everything, or from what is named.
func cut(a *words) {
	n := a.node()
	n.alone = n.alone || !a.more()
	for a.more() {
		if a.left[0] == "store" {
			n.cutStore = a.next() != ""
			continue
		}
		m := a.node()
		n.cut |= 1 << m.index
		m.cut |= 1 << n.index
	}
	a.w.linksChanged()
}

// Heal ends every cut and slowness of the node.
func (n *Node) Heal() {
	n.alone, n.cutStore, n.slowStore, n.walDelay, n.loseReply = false, false, 0, 0, 0
	for _, m := range n.w.nodes {
		n.cut &^= 1 << m.index
		m.cut &^= 1 << n.index
	}
	if n.missed && n.agent != nil {
		n.missed = false
		n.agent.post(n.w.trip(), n.wake)
	}
	n.w.linksChanged()
}

// linksChanged ends the streams that a cut runs through.
func (w *World) linksChanged() {
	for _, n := range w.nodes {
		if n.pg.streaming && !w.link(n, n.pg.source) {
			n.disconnect()
		}
	}
}

func heal(a *words) {
	for _, n := range a.nodes() {
		n.Heal()
	}
}

func tag(a *words) {
	n := a.node()
	want(a.more())
	tags := cluster.Tags{}
	maps.Copy(tags, n.tags)
	maps.Copy(tags, a.settings())
	n.tags = tags
	n.retag()
}

// retag has the agent read its tags again.
func (n *Node) retag() { n.do(func(ctx context.Context, m *ha.Node) { _, _ = m.Reload(ctx) }) }

func fail(a *words) {
	n := a.node()
	want(a.more())
	n.fail = append(n.fail, a.all()...)
}

// mend ends the faults of break, fill and break-checkpoints.
func mend(n *Node) {
	n.broken = 0
	n.checkpointPanics = false
}

// breakServer makes a node's PostgreSQL impossible to start, or end by itself soon after each start.
func breakServer(a *words) {
	n := a.node()
	n.broken = brokenStart
	if a.more() {
		want(a.next() == "soon")
		n.broken = brokenSoon
		n.endByItself(n.pg.life)
	}
}

// swap ends the program that runs on a node at once, and starts the other one on the same data directory and under the
// same name.
func swap(a *words) {
	n, to := a.node(), a.next()
	want(to == "patroni" || to == "pgregent")
	n.Kill()
	n.isPatroni = to == "patroni"
	n.Start()
}
