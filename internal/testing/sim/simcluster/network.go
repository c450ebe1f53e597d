package simcluster

import "time"

// canReach reports whether a and b can reach each other.
func (w *World) canReach(a, b *Node) bool {
	if a == b {
		return true
	}
	return !a.isolated && !b.isolated && a.cutPeersMask&(1<<b.index) == 0
}

// canReachDCS reports whether the node can reach the DCS that it uses.
func (n *Node) canReachDCS() bool { return n.canReachStore(n.currentStore()) }

func (n *Node) canReachStore(s *store) bool {
	if s.isEmbedded {
		return !n.cutFromDCS && !n.etcd.isRemoved && n.w.reachesRaftLeader(n)
	}
	return !n.cutFromDCS && !n.isolated
}

// networkDelay returns a one-way network delay.
func (w *World) networkDelay() time.Duration {
	d := w.opt.Net.Latency
	if w.opt.Rand != nil && w.opt.Net.Jitter > 0 {
		d += time.Duration(w.opt.Rand.Int64N(int64(w.opt.Net.Jitter)))
	}
	return d
}

// setTimer runs do at time t, unless live returns false by then.
func (p *process) setTimer(t time.Duration, live func() bool, do func()) {
	p.n.w.schedule(event{at: t, isStillNeeded: live, do: func() {
		p.run(func() {
			if live() {
				do()
			}
		})
	}})
}

// process is one instance of a program on a node. Its scheduled work is dropped when it dies and deferred while it is
// frozen.
type process struct {
	n              *Node
	dead           bool
	frozenUntil    time.Duration // frozen until this simulated time
	deferredWork   []func()
	heldByScenario bool // suspended by the scenario; see the advance command
}

// postAt runs do in this process at time t, later if the process is frozen, and never if it is dead.
func (p *process) postAt(t time.Duration, do func()) {
	p.n.w.scheduleAt(t, func() { p.run(do) })
}

func (p *process) run(do func()) {
	switch {
	case p.dead:
	case p.heldByScenario || p.isFrozen():
		p.deferredWork = append(p.deferredWork, do)
	default:
		do()
	}
}

func (p *process) postAfter(d time.Duration, do func()) { p.postAt(p.n.w.now+d, do) }

// isFrozen reports whether the process is frozen.
func (p *process) isFrozen() bool { return !p.dead && p.n.w.now < p.frozenUntil }

// freeze suspends the process for d of simulated time.
func (p *process) freeze(d time.Duration) {
	p.frozenUntil = max(p.frozenUntil, p.n.w.now+d)
	p.n.w.scheduleAt(p.frozenUntil, p.thaw)
}

// thaw runs the work that was deferred while the process was frozen.
func (p *process) thaw() {
	if p.dead || p.heldByScenario || p.isFrozen() {
		return
	}
	todo := p.deferredWork
	p.deferredWork = nil
	for _, do := range todo {
		p.run(do)
	}
}
