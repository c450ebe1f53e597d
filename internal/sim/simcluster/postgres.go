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

// server is a running one: a postmaster and its sessions; disk is what survives it.
type server struct {
	state     pgState
	master    *process // the postmaster: while it stands still it takes no signal in, and its sessions go on
	parent    *guard   // whose child it is; nil: started by hand, or by Patroni
	asPrimary bool     // how the guard started or promoted it
	primary   bool     // out of recovery: it accepts writes
	epoch     uint64   // the epoch it was started or promoted under; 0 beside a Patroni agent
	began     time.Duration
	life      int // changes whenever the postmaster begins or ends
	frozen    time.Duration
	promoting bool
	marking   bool // standby.signal is about to be written
	stuck     bool // it does not end by a fast shutdown
	retired   bool // it was told to stop for another member to lead
	unmarked  bool // started by hand without it, and the model's named exception: see disk.window

	upstream  string // primary_conninfo in force
	streaming bool
	source    *Node        // where the receiver is connected to
	pending   bool         // WAL is on its way
	busy      []*statement // in flight
	syncNames              // what commits wait for
	hidden    *record      // what clients that wait outside will see; nil: they are let in
	waiting   []commit     // those that do
	task      func(error)  // whoever waits for the start or the promotion
	onExit    []func()
}

// disk is a data directory.
type disk struct {
	data       postgres.DataState
	tip        *record // the end of the flushed WAL
	wasPrimary bool    // pg_control was last written by a primary
	clean      bool    // shut down cleanly
	syncNames
	clientsOut bool   // pg_hba.conf keeps clients out
	atRest     bool   // it holds standby.signal: whoever starts it gets a replica (hazard A17)
	window     bool   // it ended between a start or promotion as primary and the writing of standby.signal
	upstream   string // primary_conninfo in its configuration
	newest     wal.Timeline
	control    wal.Timeline // timeline of the latest checkpoint in pg_control
	host       string       // ... as it stands there
	port       int
	label      bool             // a base backup that was not started yet
	restore    postgres.Restore // a backup was restored into it
	tainted    bool             // mixed through a promotion by a Patroni member, which leaves no identity
	alone      bool             // mixed by a receiver that was left to itself: the agent has to find that out
	mixed      bool             // it holds WAL or blocks of two branches: what must never happen
}

// Writable reports whether the node's server serves clients who write at this instant.
func (n *Node) Writable() bool {
	return n.pg.state == pgRunning && n.pg.primary && n.pg.frozen <= n.w.now
}

// accepts reports whether the server takes a new connection: sessions go on without their postmaster, new ones need it.
func (n *Node) accepts() bool {
	return n.pg.state == pgRunning && n.pg.frozen <= n.w.now && !n.pg.master.still()
}

var (
	errPortInUse   = errors.New("a postmaster runs already")
	errNoData      = errors.New("the data directory cannot be started")
	errGone        = errors.New("the postmaster exited")
	errInjected    = errors.New("failed as the story says")
	errUnreachable = errors.New("the member cannot be reached")
	errOrphans     = errors.New("processes of the last postmaster are left")
	errBroken      = errors.New("PostgreSQL cannot be started: no space left on device")
)

// start is how a postmaster is started.
type start struct {
	parent   *guard // nil: by hand, or by Patroni
	primary  bool
	upstream string
	epoch    uint64
}

// pgStart starts a postmaster; done is called when it accepts connections or failed. PostgreSQL itself refuses while
// anything of an earlier postmaster is attached to its shared memory.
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
	case n.take("start"):
		done(errInjected)
		return
	}
	if s.primary {
		w.checkStartPrimary(n, s)
	}
	life := n.pg.life + 1
	n.pg = server{
		state: pgStarting, began: w.now, parent: s.parent, asPrimary: s.primary, epoch: s.epoch, life: life,
		upstream: s.upstream, task: done,
		master: &process{n: n}, syncNames: n.disk.syncNames,
		unmarked: s.primary && n.disk.window && s.parent == nil,
	}
	d := w.span(100*time.Millisecond, 200*time.Millisecond, 600*time.Millisecond)
	if !n.disk.clean {
		d += w.span(100*time.Millisecond, 300*time.Millisecond, 3*time.Second) // crash recovery
	}
	// which pg_control says as soon as the recovery begins
	n.disk.wasPrimary = n.disk.wasPrimary && !(n.disk.label && !s.primary)
	n.disk.clean, n.disk.label, n.disk.atRest, n.disk.upstream, n.ended = false, false, !s.primary, s.upstream, nil
	if s.parent != nil {
		s.parent.started(life, s)
	}
	n.pg.master.post(d, func() { n.started(life) })
}

// started is when recovery ends, or a replica has reached consistency.
func (n *Node) started(life int) {
	w := n.w
	if n.pg.life != life || n.pg.state != pgStarting {
		return
	}
	n.pg.state = pgRunning
	n.pendingRestart, n.tooLow = false, false
	if n.pg.asPrimary {
		n.disk.control = n.disk.tip.branch.tli // recovery ends with a checkpoint
		n.opened()
		w.logf(n, "postgres: primary %s", position(n.disk.tip))
	} else {
		n.disk.wasPrimary = false
		w.logf(n, "postgres: replica %s%s", position(n.disk.tip), of(n.pg.upstream))
		n.connect()
	}
	n.settled(nil)
	if n.broken == brokenSoon {
		n.pg.master.post(300*time.Millisecond, func() { n.endByItself(life) })
	}
}

// broken is what is wrong with a node's PostgreSQL until it is mended.
type broken int

const (
	brokenStart broken = iota + 1 // it cannot be started
	brokenSoon                    // it starts, and ends by itself soon after
	brokenFull                    // it runs, and there is hardly any room left on its disk
)

// endByItself is a server that gives up.
func (n *Node) endByItself(life int) {
	if n.pg.life != life || n.pg.state == pgStopped {
		return
	}
	n.ended = errBroken
	n.pgCrash("ended by itself")
}

// settled tells whoever waits for a start or a promotion what came of it.
func (n *Node) settled(err error) {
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
	if n.take("promote") {
		done(errInjected)
		return
	}
	life := n.pg.life
	n.pg.asPrimary, n.pg.epoch, n.pg.promoting, n.pg.task = true, epoch, true, done
	n.pg.streaming, n.pg.source, n.pg.pending = false, nil, false
	n.pg.master.post(w.span(50*time.Millisecond, 100*time.Millisecond, 800*time.Millisecond), func() {
		if n.pg.life != life || n.pg.state != pgRunning {
			return
		}
		n.disk.newest = max(n.disk.newest, n.disk.tip.branch.tli) + 1
		n.disk.tip = n.disk.tip.fork(n.disk.newest, patroni)
		n.disk.recovered()
		n.pg.promoting = false
		w.mixed = w.mixed || patroni
		w.logf(n, "postgres: promoted, timeline %d from %v", n.disk.newest, n.disk.tip.branch.start)
		n.disk.atRest = false // PostgreSQL removes it
		n.opened()
		control := n.disk.newest
		w.after(w.span(0, 100*time.Millisecond, 2*time.Second), func() { // the end-of-recovery checkpoint
			if n.pg.life == life && n.pg.state == pgRunning {
				n.disk.control = control
			}
		})
		n.settled(nil)
	})
}

// opened is the moment from which clients can write. From then on the guard may write standby.signal: a server that
// starts would read it.
func (n *Node) opened() {
	n.pg.primary = true
	n.disk.wasPrimary = true
	if n.disk.control == 0 {
		n.disk.control = n.disk.tip.branch.tli
	}
	n.w.openedPrimary(n)
	n.w.past.opened(n)
	if n.pg.hidden = n.disk.tip; !n.disk.clientsOut && !n.isPatroni { // which keeps nobody out, see hazard B4
		n.show()
	}
	n.w.feed(n)
	if g := n.guard; g != nil && g.server == n.pg.life {
		g.mark()
	}
	if n.w.opt.Writes > 0 {
		n.Write(100)
		n.keepWriting(n.pg.life)
	}
}

// mark writes standby.signal: the directory is at rest, whatever becomes of its server.
func (d *disk) mark(w *World) {
	if d.data == postgres.DataReady && !w.broken(MistakeNoSignal) {
		d.atRest, d.window = true, false
	}
}

// pgStop sends SIGINT, a fast shutdown; done is called when nothing is left, however that came.
func (n *Node) pgStop(done func()) {
	if n.pg.state == pgStopped {
		done()
		return
	}
	n.pg.onExit = append(n.pg.onExit, done)
	n.pgFast(n.pg.life)
}

// pgFast sends SIGINT.
func (n *Node) pgFast(life int) {
	if n.pg.life == life && n.pg.state != pgStopped && !n.pg.stuck {
		n.pg.master.run(func() { n.shutdown(life) })
	}
}

// shutdown is the fast shutdown: nobody is served from now on, what the walsenders hold is shipped, and a primary
// writes its shutdown checkpoint.
func (n *Node) shutdown(life int) {
	if n.pg.life != life || n.pg.state == pgStopping {
		return
	}
	if n.checkpointPanics && n.pg.primary {
		n.endByItself(life)
		return
	}
	w := n.w
	starting := n.pg.state == pgStarting
	w.past.closed(n)
	n.pg.state = pgStopping
	endStatements(n.pg.busy)
	n.pg.busy = nil
	if n.pg.primary {
		n.disk.tip = n.disk.tip.append(shutdownCheckpoint)
		w.lineMoved(n)
		w.feed(n)
	}
	n.pg.master.post(w.span(20*time.Millisecond, 100*time.Millisecond, 900*time.Millisecond), func() {
		if n.pg.life != life || n.pg.state != pgStopping {
			return
		}
		n.disk.clean = !starting
		if n.pg.primary {
			n.disk.control = n.disk.tip.branch.tli
		}
		if g := n.pg.parent; g != nil && g.proving == life {
			g.run(func() { g.turn(g.rules.Proved(n.clock())) })
		}
		n.pg.master.post(w.span(0, 0, 300*time.Millisecond), func() { // archiver and walsenders
			if n.pg.life == life {
				if n.pg.primary {
					w.ship(n)
				}
				n.exit("stopped")
			}
		})
	})
}

const shutdownCheckpoint wal.LSN = 0x78

// pgQuit sends SIGQUIT: the postmaster ends, and every session with it, a busy one too.
func (n *Node) pgQuit(life int, why string) {
	if n.pg.life != life || n.pg.state == pgStopped {
		return
	}
	n.pg.master.run(func() {
		n.w.after(n.w.lag(), func() {
			if n.pg.life == life && n.pg.state != pgStopped {
				n.pgCrash(why)
			}
		})
	})
}

// pgKill sends SIGKILL to everything.
func (n *Node) pgKill(why string) {
	n.endOrphans()
	if n.pg.state != pgStopped {
		n.pgCrash(why)
	}
}

// pgCrash is the end of the postmaster and everything below it, at once.
func (n *Node) pgCrash(why string) {
	endStatements(n.pg.busy)
	n.exit(why)
}

// exit is the end of the postmaster. The guard that is in charge of it sees it.
func (n *Node) exit(why string) {
	w := n.w
	if !n.pg.primary && n.disk.tip != nil {
		n.disk.control = n.disk.tip.branch.tli // the minimum recovery point's timeline
	}
	n.disk.window = n.disk.window || n.pg.marking && !n.disk.atRest
	w.past.closed(n)
	if n.pg.primary {
		w.past.left(n, true)
	}
	old := n.pg
	old.master.dead = true
	n.pg = server{life: old.life + 1}
	w.logf(n, "postgres: %s", why)
	w.serverDown(n)
	if old.task != nil {
		old.task(errGone)
	}
	for _, f := range old.onExit {
		f()
	}
	gone := fence.Exit{PID: old.life}
	if why != "stopped" && n.ended == nil {
		gone.Signal = 9
	}
	if g := n.guard; g != nil && g.server == old.life {
		g.run(func() { g.turn(g.rules.Exited(gone)) })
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
		return ", following nobody"
	}
	return ", following " + upstream
}
