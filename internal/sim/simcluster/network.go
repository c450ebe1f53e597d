package simcluster

import "time"

// link reports whether a and b can reach each other.
func (w *World) link(a, b *Node) bool {
	if a == b {
		return true
	}
	return !a.isolated && !b.isolated && a.cut&(1<<b.index) == 0
}

func (n *Node) storeLink() bool { return !n.cutStore && !n.isolated }

// networkDelay returns a one-way network delay.
func (w *World) networkDelay() time.Duration {
	d := w.opt.Net.Latency
	if w.opt.Rand != nil && w.opt.Net.Jitter > 0 {
		d += time.Duration(w.opt.Rand.Int64N(int64(w.opt.Net.Jitter)))
	}
	return d
}

// timer runs do at time t, unless live returns false by then.
func (p *process) timer(t time.Duration, live func() bool, do func()) {
	p.n.w.schedule(event{at: t, live: live, do: func() {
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
	n        *Node
	dead     bool
	frozen   time.Duration // frozen until this simulated time
	deferred []func()
	held     bool // suspended by the scenario; see the advance command
}

// postAt runs do in this process at time t, later if the process is frozen, and never if it is dead.
func (p *process) postAt(t time.Duration, do func()) {
	p.n.w.at(t, func() { p.run(do) })
}

func (p *process) run(do func()) {
	switch {
	case p.dead:
	case p.held || p.isFrozen():
		p.deferred = append(p.deferred, do)
	default:
		do()
	}
}

func (p *process) post(d time.Duration, do func()) { p.postAt(p.n.w.now+d, do) }

// isFrozen reports whether the process is frozen.
func (p *process) isFrozen() bool { return !p.dead && p.n.w.now < p.frozen }

// freeze suspends the process for d of simulated time.
func (p *process) freeze(d time.Duration) {
	p.frozen = max(p.frozen, p.n.w.now+d)
	p.n.w.at(p.frozen, p.thaw)
}

// thaw runs the work that was deferred while the process was frozen.
func (p *process) thaw() {
	if p.dead || p.held || p.isFrozen() {
		return
	}
	todo := p.deferred
	p.deferred = nil
	for _, do := range todo {
		p.run(do)
	}
}
