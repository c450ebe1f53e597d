package simcluster

import (
	"context"
	"maps"
	"strconv"
	"strings"
	"time"

	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// each returns a command that applies do to one or more nodes.
func each(do func(*Node)) func(*arguments) {
	return func(a *arguments) {
		want(a.more())
		for _, n := range a.nodes() {
			do(n)
		}
	}
}

// durationCommand returns a command that applies do to one node and a duration.
func durationCommand(do func(*Node, time.Duration)) func(*arguments) {
	return func(a *arguments) {
		n, d := a.node(), a.span()
		do(n, d)
	}
}

func (s *Scenario) nodeCommands() map[string]func(*arguments) {
	return map[string]func(*arguments){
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
		"lose-voter-state":  each(func(n *Node) { delete(n.files, "voter.json") }),
		"lose-events":       each((*Node).LoseEvents),
		"freeze":            durationCommand((*Node).Freeze),
		"freeze-guard":      durationCommand((*Node).FreezeGuard),
		"freeze-postmaster": durationCommand((*Node).FreezePostmaster),
		"freeze-node":       durationCommand((*Node).Pause),
		"freeze-receiver":   durationCommand((*Node).FreezeReceiver),
		"block-replay":      each(func(n *Node) { n.holdReplay(replayBlocked) }),
		"slow-replay":       each(func(n *Node) { n.holdReplay(replaySlow) }),
		"hang-replay":       each(func(n *Node) { n.holdReplay(replayHung) }),
		"break-checkpoints": each(func(n *Node) { n.checkpointPanics = true }),
		"slow-dcs":          durationCommand(func(n *Node, d time.Duration) { n.slowStore = d }),
		"slow-wal":          durationCommand(func(n *Node, d time.Duration) { n.walDelay = d }),
		"lose-reply":        each(func(n *Node) { n.loseReply++ }),
		"write":             s.write,
		"busy":              durationCommand(s.busy),
		"start-manually":    each(s.startByHand),
		"drift":             func(a *arguments) { a.node().drift(a.rate()) },
		"cut":               cut,
		"heal":              heal,
		"tag":               tag,
		"fail":              fail,
		"break":             breakServer,
		"repair":            each(repair),
		"fill-disk":         each(func(n *Node) { n.broken = brokenFull; n.wake() }),
		"unmount":           each(func(n *Node) { n.unmounted = true; n.wake() }),
		"mount":             each(func(n *Node) { n.unmounted = false; n.wake() }),
		"swap":              swap,
		"patroni":           func(a *arguments) { a.add(true) },
		"join":              func(a *arguments) { a.add(false) },
		"duplicate":         func(a *arguments) { a.w.AddNode(a.newName(), a.next(), false).Start() },
		"add-remote":        addRemote,
		"promote-remote":    each(promoteRemote),
		"demote-remote":     demoteRemote,
		"restart-postgres":  restartPostgres,
		"schedule-restart":  scheduleRestart,
		"forge":             s.forge,
		"problems":          each(s.showProblems),
		"reinit":            reinit,
		"cancel-reinit": each(func(n *Node) {
			n.do(func(_ context.Context, m *ha.Node) { m.CancelReinitialize() })
		}),
		"pending-restart":   each(func(n *Node) { n.pendingRestart = true }),
		"wal-removed":       each(func(n *Node) { n.walRemoved = true; n.wake() }),
		"parameter-too-low": each(func(n *Node) { n.parameterTooLow = true; n.wake() }),
	}
}

// LoseEvents deletes the member's event log files. A running agent keeps its most recent events in memory.
func (n *Node) LoseEvents() {
	maps.DeleteFunc(n.files, func(name string, _ []byte) bool { return strings.HasPrefix(name, "events.json") })
}

// Stop asks the agent to hand over and exit, as SIGTERM does.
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

// Wipe deletes the data directory, which crashes a server that is running in it.
func (n *Node) Wipe() {
	n.pgKill("crashed: the data directory was deleted")
	n.disk = disk{data: postgres.DataEmpty}
}

func (s *Scenario) write(a *arguments) {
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

func (s *Scenario) busy(n *Node, d time.Duration) {
	if !n.Busy(d) {
		s.print("%s refuses the statement", n.host)
	}
}

func (s *Scenario) startByHand(n *Node) {
	if !n.StartByHand() {
		s.print("%s cannot be started", n.host)
	}
}

// cut disconnects a node from everything, or from the named targets.
func cut(a *arguments) {
	n := a.node()
	n.isolated = n.isolated || !a.more()
	for a.more() {
		if a.left[0] == "dcs" {
			n.cutStore = a.next() != ""
			continue
		}
		m := a.node()
		n.cut |= 1 << m.index
		m.cut |= 1 << n.index
	}
	a.w.linksChanged()
}

// Heal ends all partitions and delays of the node.
func (n *Node) Heal() {
	n.isolated, n.cutStore, n.slowStore, n.walDelay, n.loseReply = false, false, 0, 0, 0
	for _, m := range n.w.nodes {
		n.cut &^= 1 << m.index
		m.cut &^= 1 << n.index
	}
	if n.missedWatchEvent && n.agent != nil {
		n.missedWatchEvent = false
		n.agent.post(n.w.networkDelay(), n.wake)
	}
	n.w.linksChanged()
}

// linksChanged closes the replication connections that cross a partition.
func (w *World) linksChanged() {
	for _, n := range w.nodes {
		if n.pg.streaming && !w.link(n, n.pg.source) {
			n.disconnect()
		}
	}
}

func heal(a *arguments) {
	for _, n := range a.nodes() {
		n.Heal()
	}
}

func tag(a *arguments) {
	n := a.node()
	want(a.more())
	tags := cluster.Tags{}
	maps.Copy(tags, n.tags)
	maps.Copy(tags, a.settings())
	n.tags = tags
	n.retag()
}

// retag makes the agent reload its tags.
func (n *Node) retag() { n.do(func(ctx context.Context, m *ha.Node) { _, _ = m.Reload(ctx) }) }

func fail(a *arguments) {
	n := a.node()
	want(a.more())
	n.fail = append(n.fail, a.all()...)
}

// repair ends the faults of break, fill-disk and break-checkpoints.
func repair(n *Node) {
	n.broken = 0
	n.checkpointPanics = false
}

// breakServer makes a node's PostgreSQL fail to start, or crash soon after each start.
func breakServer(a *arguments) {
	n := a.node()
	n.broken = brokenStart
	if a.more() {
		want(a.next() == "soon")
		n.broken = brokenSoon
		n.exitUnexpectedly(n.pg.generation)
	}
}

// swap kills a node's pgregent or Patroni, and starts the other with the same data directory and name.
func swap(a *arguments) {
	n, to := a.node(), a.next()
	want(to == "patroni" || to == "pgregent")
	n.Kill()
	n.isPatroni = to == "patroni"
	n.Start()
}
