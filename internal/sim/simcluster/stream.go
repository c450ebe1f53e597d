package simcluster

import "time"

// sendRemainingWAL sends the remaining WAL to every connected, live replica during a clean shutdown.
func (w *World) sendRemainingWAL(up *Node) {
	for _, n := range w.nodes {
		if n.pg.streaming && n.pg.source == up && n.pg.state == pgRunning && n.pg.frozen <= w.now && n.receiverFrozenUntil <= w.now &&
			w.link(n, up) {
			n.disk.tip = up.disk.tip
			w.feed(n)
		}
	}
}

// connect makes the WAL receiver try to stream from the server in primary_conninfo.
func (n *Node) connect() {
	w := n.w
	if n.pg.state != pgRunning || n.pg.asPrimary || n.pg.streaming || n.pg.upstream == "" {
		return
	}
	up := w.nodeOf(n.pg.upstream)
	if n.replayed() < n.disk.tip.lsn { // The startup process starts a receiver only when it needs more WAL.
		n.retry()
		return
	}
	if up == nil || up == n || !up.accepts() || n.pg.postmaster.isFrozen() || !w.link(n, up) {
		n.retry()
		return
	}
	if up.disk.tip.branch.sysid == n.disk.tip.branch.sysid && up.disk.tip.branch.tli >= n.disk.tip.branch.tli {
		n.disk.newest = max(n.disk.newest, up.disk.tip.branch.tli) // history files are fetched first
	}
	if !mayStream(n.disk.tip, up.disk.tip) {
		n.retry()
		return
	}
	w.checkStream(n, up)
	n.pg.streaming, n.pg.source = true, up
	n.received(n.pg.generation, up, up.pg.generation)
}

// walRetrieveRetry is PostgreSQL's wal_retrieve_retry_interval.
const walRetrieveRetry = 5 * time.Second

func (n *Node) retry() {
	gen := n.pg.generation
	up := n.pg.upstream
	n.w.after(walRetrieveRetry, func() {
		if n.pg.generation == gen && n.pg.upstream == up {
			n.connect()
		}
	})
}

// feed sends a server's new WAL to the replicas that stream from it.
func (w *World) feed(up *Node) {
	for _, n := range w.nodes {
		if n.pg.streaming && n.pg.source == up && !n.pg.pending && n.disk.tip != up.disk.tip {
			n.pg.pending = true
			gen, upLife, tip := n.pg.generation, up.pg.generation, up.disk.tip
			w.after(w.networkDelay()+n.walDelay, func() {
				if n.pg.generation != gen || n.pg.source != up {
					return
				}
				n.pg.pending = false
				if n.pg.state != pgRunning && n.pg.state != pgStopping || !w.link(n, up) || n.pg.frozen > w.now ||
					n.receiverFrozenUntil > w.now {
					return
				}
				if tip.n > n.disk.tip.n {
					n.disk.tip = tip
					w.feed(n) // cascading replicas
					if len(up.pg.waiting) > 0 {
						w.after(w.networkDelay(), func() {
							if up.pg.generation == upLife {
								up.release()
							}
						})
					}
				}
				n.received(gen, up, upLife)
			})
		}
	}
}

func (n *Node) received(gen int, up *Node, upLife int) {
	if n.pg.generation == gen && n.pg.source == up && up.pg.generation == upLife {
		n.w.feed(up)
	}
}

// serverDown closes the replication connections to a server.
func (w *World) serverDown(up *Node) {
	for _, n := range w.nodes {
		if n.pg.source == up {
			n.disconnect()
		}
	}
}

func (n *Node) disconnect() {
	n.pg.streaming, n.pg.source, n.pg.pending = false, nil, false
	n.retry()
}

// FreezeReceiver suspends the WAL receiver for d. The server keeps running, and the connection stays open.
func (n *Node) FreezeReceiver(d time.Duration) {
	n.receiverFrozenUntil = n.w.now + d
	n.w.after(d, func() {
		if n.pg.streaming && n.receiverFrozenUntil <= n.w.now {
			n.w.feed(n.pg.source)
		}
	})
}

// follow changes the upstream of a running replica.
func (n *Node) follow(upstream string) {
	if n.pg.upstream == upstream {
		if !n.pg.streaming {
			n.connect()
		}
		return
	}
	n.pg.upstream, n.disk.upstream = upstream, upstream
	n.pg.streaming, n.pg.source, n.pg.pending = false, nil, false
	n.connect()
}
