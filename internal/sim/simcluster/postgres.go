package simcluster

import (
	"errors"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

type pgState int

const (
	pgStopped pgState = iota
	pgStarting
	pgRunning
	pgStopping
)

// server is the volatile state of a postmaster and its sessions. disk is the persistent state.
type server struct {
	state         pgState
	postmaster    *process // the postmaster; while frozen it handles no signals, but its sessions continue
	parent        *guard   // nil if started manually or by Patroni
	asPrimary     bool     // the guard started it as primary or promoted it
	primary       bool     // it has left recovery and accepts writes
	epoch         uint64   // the epoch in which it was started or promoted; 0 under Patroni
	began         time.Duration
	generation    int // incremented whenever the postmaster starts or exits
	frozen        time.Duration
	promoting     bool
	writingSignal bool // standby.signal is about to be written
	stuck         bool // it ignores a fast shutdown
	retired       bool // it was told to stop for a handover
	unmarked      bool // started manually without standby.signal; see disk.signalMissed

	upstream  string // the primary_conninfo in effect
	streaming bool
	source    *Node        // the node that the WAL receiver is connected to
	pending   bool         // WAL is in transit
	busy      []*statement // statements in flight
	syncNames              // synchronous_standby_names in effect
	hidden    *record      // the WAL that clients will see once admitted; nil if they are admitted
	waiting   []commit     // commits that are waiting for standbys
	task      func(error)  // receives the result of the start or promotion
	onExit    []func()
}

// disk is a data directory.
type disk struct {
	data       postgres.DataState
	tip        *record // the end of the flushed WAL
	wasPrimary bool    // pg_control was last written by a primary
	clean      bool    // shut down cleanly
	syncNames
	clientsOut        bool   // pg_hba.conf rejects clients
	standbySignal     bool   // standby.signal exists, so any start yields a replica
	signalMissed      bool   // it crashed after becoming a primary and before standby.signal was written
	upstream          string // primary_conninfo in its configuration
	newest            wal.Timeline
	control           wal.Timeline // timeline of the latest checkpoint in pg_control
	host              string       // the host in primary_conninfo
	port              int
	label             bool             // a base backup that has not been started yet
	restore           postgres.Restore // a backup was restored into it
	tainted           bool             // it has mixed WAL for a reason that is not a violation; see checkStream
	mixedUnsupervised bool             // an unsupervised WAL receiver mixed its WAL, which the agent must detect
	mixed             bool             // it has WAL or blocks from two branches, which must never happen
}

// Writable reports whether the node's server currently accepts writes.
func (n *Node) Writable() bool {
	return n.pg.state == pgRunning && n.pg.primary && n.pg.frozen <= n.w.now
}

// accepts reports whether the server accepts new connections. Unlike existing sessions, those need the postmaster.
func (n *Node) accepts() bool {
	return n.pg.state == pgRunning && n.pg.frozen <= n.w.now && !n.pg.postmaster.isFrozen()
}

var (
	errPortInUse   = errors.New("a postmaster is already running")
	errNoData      = errors.New("the data directory cannot be started")
	errGone        = errors.New("the postmaster exited")
	errInjected    = errors.New("injected failure")
	errUnreachable = errors.New("the member is unreachable")
	errOrphans     = errors.New("processes of the previous postmaster are still running")
	errBroken      = errors.New("PostgreSQL cannot be started: no space left on device")
)

// start holds the parameters of a postmaster start.
type start struct {
	parent   *guard // nil if started manually or by Patroni
	primary  bool
	upstream string
	epoch    uint64
}

// pgStart starts a postmaster, and calls done when it accepts connections or has failed. Like PostgreSQL, it refuses
// while a process of an earlier postmaster is attached to shared memory.
func (n *Node) pgStart(s start, done func(error)) {
	w := n.w
	switch {
	case n.pg.state != pgStopped:
		done(errPortInUse)
		return
	case len(n.orphans) > 0:
		done(errOrphans)
		return
	case n.disk.data != postgres.DataReady:
		done(errNoData)
		return
	case n.broken == brokenStart:
		done(errBroken)
		return
	case n.consumeFailure("start"):
		done(errInjected)
		return
	}
	if s.primary {
		w.checkStartPrimary(n, s)
	}
	gen := n.pg.generation + 1
	n.pg = server{
		state: pgStarting, began: w.now, parent: s.parent, asPrimary: s.primary, epoch: s.epoch, generation: gen,
		upstream: s.upstream, task: done,
		postmaster: &process{n: n}, syncNames: n.disk.syncNames,
		unmarked: s.primary && n.disk.signalMissed && s.parent == nil,
	}
	d := w.span(100*time.Millisecond, 200*time.Millisecond, 600*time.Millisecond)
	if !n.disk.clean {
		d += w.span(100*time.Millisecond, 300*time.Millisecond, 3*time.Second) // crash recovery
	}
	// pg_control reflects the new role as soon as recovery begins.
	n.disk.wasPrimary = n.disk.wasPrimary && !(n.disk.label && !s.primary)
	n.disk.clean, n.disk.label, n.disk.standbySignal, n.disk.upstream, n.ended = false, false, !s.primary, s.upstream, nil
	if s.parent != nil {
		s.parent.started(gen, s)
	}
	n.pg.postmaster.post(d, func() { n.started(gen) })
}

// started is called when recovery ends or a replica reaches consistency.
func (n *Node) started(gen int) {
	w := n.w
	if n.pg.generation != gen || n.pg.state != pgStarting {
		return
	}
	n.pg.state = pgRunning
	n.pendingRestart, n.parameterTooLow = false, false
	if n.pg.asPrimary {
		n.disk.control = n.disk.tip.branch.tli // recovery ends with a checkpoint
		n.opened()
		w.logf(n, "postgres: primary %s", position(n.disk.tip))
	} else {
		n.disk.wasPrimary = false
		w.logf(n, "postgres: replica %s%s", position(n.disk.tip), of(n.pg.upstream))
		n.connect()
	}
	n.finishTask(nil)
	if n.broken == brokenSoon {
		n.pg.postmaster.post(300*time.Millisecond, func() { n.exitUnexpectedly(gen) })
	}
}

// broken is a fault of a node's PostgreSQL that lasts until it is fixed.
type broken int

const (
	brokenStart broken = iota + 1 // it fails to start
	brokenSoon                    // it starts and crashes soon afterwards
	brokenFull                    // it runs, but its disk is nearly full
)

// exitUnexpectedly simulates a server that crashes on its own.
func (n *Node) exitUnexpectedly(gen int) {
	if n.pg.generation != gen || n.pg.state == pgStopped {
		return
	}
	n.ended = errBroken
	n.pgCrash("exited unexpectedly")
}

// finishTask reports the result of a start or promotion to its caller.
func (n *Node) finishTask(err error) {
	if done := n.pg.task; done != nil {
		n.pg.task = nil
		done(err)
	}
}

// pgPromote promotes the running replica.
func (n *Node) pgPromote(epoch uint64, patroni bool, done func(error)) {
	w := n.w
	if n.pg.state != pgRunning || n.pg.primary {
		done(errGone)
		return
	}
	if n.consumeFailure("promote") {
		done(errInjected)
		return
	}
	gen := n.pg.generation
	n.pg.asPrimary, n.pg.epoch, n.pg.promoting, n.pg.task = true, epoch, true, done
	n.pg.streaming, n.pg.source, n.pg.pending = false, nil, false
	n.pg.postmaster.post(w.span(50*time.Millisecond, 100*time.Millisecond, 800*time.Millisecond), func() {
		if n.pg.generation != gen || n.pg.state != pgRunning {
			return
		}
		n.disk.newest = max(n.disk.newest, n.disk.tip.branch.tli) + 1
		n.disk.tip = n.disk.tip.fork(n.disk.newest, patroni)
		n.disk.recovered()
		n.pg.promoting = false
		w.mixed = w.mixed || patroni
		w.logf(n, "postgres: promoted, timeline %d from %v", n.disk.newest, n.disk.tip.branch.start)
		n.disk.standbySignal = false // PostgreSQL removes it
		n.opened()
		control := n.disk.newest
		w.after(w.span(0, 100*time.Millisecond, 2*time.Second), func() { // the end-of-recovery checkpoint
			if n.pg.generation == gen && n.pg.state == pgRunning {
				n.disk.control = control
			}
		})
		n.finishTask(nil)
	})
}

// opened is called when the server begins to accept writes. Only from then on may the guard write standby.signal,
// because a starting server would read it.
func (n *Node) opened() {
	n.pg.primary = true
	n.disk.wasPrimary = true
	if n.disk.control == 0 {
		n.disk.control = n.disk.tip.branch.tli
	}
	n.w.openedPrimary(n)
	n.w.history.opened(n)
	if n.pg.hidden = n.disk.tip; !n.disk.clientsOut && !n.isPatroni { // Patroni admits clients immediately
		n.admitClients()
	}
	n.w.feed(n)
	if g := n.guard; g != nil && g.server == n.pg.generation {
		g.writeStandbySignal()
	}
	if n.w.opt.Writes > 0 {
		n.Write(100)
		n.keepWriting(n.pg.generation)
	}
}

// writeStandbySignal writes standby.signal, so that any later start yields a replica.
func (d *disk) writeStandbySignal(w *World) {
	if d.data == postgres.DataReady && !w.broken(BugNoSignal) {
		d.standbySignal, d.signalMissed = true, false
	}
}

// pgStop requests a fast shutdown, and calls done when the server has exited for any reason.
func (n *Node) pgStop(done func()) {
	if n.pg.state == pgStopped {
		done()
		return
	}
	n.pg.onExit = append(n.pg.onExit, done)
	n.pgFast(n.pg.generation)
}

// pgFast sends SIGINT, which requests a fast shutdown.
func (n *Node) pgFast(gen int) {
	if n.pg.generation == gen && n.pg.state != pgStopped && !n.pg.stuck {
		n.pg.postmaster.run(func() { n.shutdown(gen) })
	}
}

// shutdown performs a fast shutdown: sessions are terminated, a primary writes its shutdown checkpoint, and the
// walsenders send the remaining WAL.
func (n *Node) shutdown(gen int) {
	if n.pg.generation != gen || n.pg.state == pgStopping {
		return
	}
	if n.checkpointPanics && n.pg.primary {
		n.exitUnexpectedly(gen)
		return
	}
	w := n.w
	starting := n.pg.state == pgStarting
	w.history.closed(n)
	n.pg.state = pgStopping
	endStatements(n.pg.busy)
	n.pg.busy = nil
	if n.pg.primary {
		n.disk.tip = n.disk.tip.append(shutdownCheckpoint)
		w.walAdvanced(n)
		w.feed(n)
	}
	n.pg.postmaster.post(w.span(20*time.Millisecond, 100*time.Millisecond, 900*time.Millisecond), func() {
		if n.pg.generation != gen || n.pg.state != pgStopping {
			return
		}
		n.disk.clean = !starting
		if n.pg.primary {
			n.disk.control = n.disk.tip.branch.tli
		}
		if g := n.pg.parent; g != nil && g.awaitedGeneration == gen {
			g.run(func() { g.iterate(g.rules.ShutdownProved(n.clock())) })
		}
		n.pg.postmaster.post(w.span(0, 0, 300*time.Millisecond), func() { // archiver and walsenders
			if n.pg.generation == gen {
				if n.pg.primary {
					w.sendRemainingWAL(n)
				}
				n.exit("stopped")
			}
		})
	})
}

const shutdownCheckpoint wal.LSN = 0x78

// pgQuit sends SIGQUIT, which terminates the postmaster and all sessions, including busy ones.
func (n *Node) pgQuit(gen int, why string) {
	if n.pg.generation != gen || n.pg.state == pgStopped {
		return
	}
	n.pg.postmaster.run(func() {
		n.w.after(n.w.lag(), func() {
			if n.pg.generation == gen && n.pg.state != pgStopped {
				n.pgCrash(why)
			}
		})
	})
}

// pgKill sends SIGKILL to all server processes.
func (n *Node) pgKill(why string) {
	n.endOrphans()
	if n.pg.state != pgStopped {
		n.pgCrash(why)
	}
}

// pgCrash immediately terminates the postmaster and its children.
func (n *Node) pgCrash(why string) {
	endStatements(n.pg.busy)
	n.exit(why)
}

// exit handles the exit of the postmaster and notifies its guard.
func (n *Node) exit(why string) {
	w := n.w
	if !n.pg.primary && n.disk.tip != nil {
		n.disk.control = n.disk.tip.branch.tli // the minimum recovery point's timeline
	}
	n.disk.signalMissed = n.disk.signalMissed || n.pg.writingSignal && !n.disk.standbySignal
	w.history.closed(n)
	if n.pg.primary {
		w.history.walEnded(n, true)
	}
	old := n.pg
	old.postmaster.dead = true
	n.pg = server{generation: old.generation + 1}
	w.logf(n, "postgres: %s", why)
	w.serverDown(n)
	if old.task != nil {
		old.task(errGone)
	}
	for _, f := range old.onExit {
		f()
	}
	gone := fence.Exit{PID: old.generation}
	if why != "stopped" && n.ended == nil {
		gone.Signal = 9
	}
	if g := n.guard; g != nil && g.server == old.generation {
		g.run(func() { g.iterate(g.rules.Exited(gone)) })
	}
}

func position(r *record) string {
	if r == nil {
		return "without data"
	}
	return r.position().String()
}

func of(upstream string) string {
	if upstream == "" {
		return ", no upstream"
	}
	return ", following " + upstream
}
