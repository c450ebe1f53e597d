package simcluster

import "time"

// link reports whether a and b can talk to each other.
func (w *World) link(a, b *Node) bool {
	if a == b {
		return true
	}
	return !a.alone && !b.alone && a.cut&(1<<b.index) == 0
}

func (n *Node) storeLink() bool { return !n.cutStore && !n.alone }

// trip is one way through the network.
func (w *World) trip() time.Duration {
	d := w.opt.Net.Latency
	if w.opt.Rand != nil && w.opt.Net.Jitter > 0 {
		d += time.Duration(w.opt.Rand.Int64N(int64(w.opt.Net.Jitter)))
	}
	return d
}

// timer runs do at time t, unless live says by then that nobody waits for it any more.
func (p *process) timer(t time.Duration, live func() bool, do func()) {
	p.n.w.schedule(event{at: t, live: live, do: func() {
		p.run(func() {
			if live() {
				do()
			}
		})
	}})
}

// process is one life of a program on a node: what was begun in it ends with it, and stands still while it is frozen.
type process struct {
	n        *Node
	dead     bool
	frozen   time.Duration // until then, in real time
	deferred []func()
	held     bool // the story holds it: see the command advance
}

// postAt runs do at time t in this process, later when it is frozen, never when it is dead.
func (p *process) postAt(t time.Duration, do func()) {
	p.n.w.at(t, func() { p.run(do) })
}

func (p *process) run(do func()) {
	switch {
	case p.dead:
	case p.held || p.still():
		p.deferred = append(p.deferred, do)
	default:
		do()
	}
}

func (p *process) post(d time.Duration, do func()) { p.postAt(p.n.w.now+d, do) }

// still reports whether the process stands still.
func (p *process) still() bool { return !p.dead && p.n.w.now < p.frozen }

// freeze stops the process for d of real time.
func (p *process) freeze(d time.Duration) {
	p.frozen = max(p.frozen, p.n.w.now+d)
	p.n.w.at(p.frozen, p.thaw)
}

// thaw runs what came in while the process stood still.
func (p *process) thaw() {
	if p.dead || p.held || p.still() {
		return
	}
	todo := p.deferred
	p.deferred = nil
	for _, do := range todo {
		p.run(do)
	}
}
