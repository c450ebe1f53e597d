package simcluster

import (
	"slices"
	"time"
)

// sendRemainingWAL sends the remaining WAL to every connected, live replica during a clean shutdown.
func (w *World) sendRemainingWAL(up *Node) {
	for _, n := range w.nodes {
		if n.pg.streaming && n.pg.streamSource == up && n.pg.state == pgRunning && n.pg.frozenUntil <= w.now &&
			n.receiverFrozenUntil <= w.now &&
			w.canReach(n, up) {
			n.disk.walTip = up.disk.walTip
			w.sendNewWAL(n)
		}
	}
}

// connectWALReceiver makes the WAL receiver try to stream from the server in primary_conninfo.
func (n *Node) connectWALReceiver() {
	w := n.w
	if n.pg.state != pgRunning || n.pg.launchedAsPrimary || n.pg.streaming || n.pg.upstream == "" {
		return
	}
	if n.lacksReceiverIdentity() {
		return
	}
	up := w.nodeOf(n.pg.upstream)
	if host := w.Node(n.disk.upstreamHost); host != nil && host.name == n.pg.upstream {
		up = host // Two machines may have that name.
	}
	if n.replayLSN() < n.disk.walTip.lsn { // The startup process starts a receiver only when it needs more WAL.
		n.scheduleReconnect()
		return
	}
	if up == nil || up == n || !up.acceptsConnections() || n.pg.postmaster.isFrozen() || !w.canReach(n, up) {
		n.scheduleReconnect()
		return
	}
	if up.disk.walTip.branch.sysid == n.disk.walTip.branch.sysid && up.disk.walTip.branch.tli >= n.disk.walTip.branch.tli {
		n.disk.newestTimeline = max(n.disk.newestTimeline, up.disk.walTip.branch.tli) // history files are fetched first
	}
	if !timelinesAllowStreaming(n.disk.walTip, up.disk.walTip) || !up.hasSlot(n.disk.upstreamSlot) {
		n.scheduleReconnect()
		return
	}
	w.checkStreamContinuesWAL(n, up)
	up.pg.lastSenderPID++
	n.pg.streaming, n.pg.streamSource, n.pg.senderPID = true, up, up.pg.lastSenderPID
	n.onWALReceived(n.pg.generation, up, up.pg.generation)
}

// hasSlot reports whether a receiver with the given primary_slot_name may stream from n. Patroni creates every member's slot.
func (n *Node) hasSlot(name string) bool {
	return name == "" || n.isPatroni || !n.disk.lostSlots || slices.Contains(n.disk.slots, name)
}

// walRetrieveRetry is PostgreSQL's wal_retrieve_retry_interval.
const walRetrieveRetry = 5 * time.Second

func (n *Node) scheduleReconnect() {
	gen := n.pg.generation
	up := n.pg.upstream
	n.w.scheduleAfter(walRetrieveRetry, func() {
		if n.pg.generation == gen && n.pg.upstream == up {
			n.connectWALReceiver()
		}
	})
}

// sendNewWAL sends a server's new WAL to the replicas that stream from it.
func (w *World) sendNewWAL(up *Node) {
	for _, n := range w.nodes {
		if n.pg.streaming && n.pg.streamSource == up && !n.pg.walInTransit && n.disk.walTip != up.disk.walTip {
			n.pg.walInTransit = true
			gen, upLife, tip := n.pg.generation, up.pg.generation, up.disk.walTip
			w.scheduleAfter(w.networkDelay()+n.walDelay, func() {
				if n.pg.generation != gen || n.pg.streamSource != up {
					return
				}
				n.pg.walInTransit = false
				if n.pg.state != pgRunning && n.pg.state != pgStopping || !w.canReach(n, up) || n.pg.frozenUntil > w.now ||
					n.receiverFrozenUntil > w.now {
					return
				}
				if tip.depth > n.disk.walTip.depth {
					n.disk.walTip = tip
					w.sendNewWAL(n) // cascading replicas
					if len(up.pg.waitingCommits) > 0 {
						w.scheduleAfter(w.networkDelay(), func() {
							if up.pg.generation == upLife {
								up.ackReplicatedCommits()
							}
						})
					}
				}
				n.onWALReceived(gen, up, upLife)
			})
		}
	}
}

func (n *Node) onWALReceived(gen int, up *Node, upLife int) {
	if n.pg.generation == gen && n.pg.streamSource == up && up.pg.generation == upLife {
		n.w.sendNewWAL(up)
	}
}

// closeStreamsFrom closes the replication connections to a server.
func (w *World) closeStreamsFrom(up *Node) {
	for _, n := range w.nodes {
		if n.pg.streamSource == up {
			n.disconnectWALReceiver()
		}
	}
}

func (n *Node) disconnectWALReceiver() {
	n.pg.streaming, n.pg.streamSource, n.pg.walInTransit = false, nil, false
	n.scheduleReconnect()
}

// FreezeReceiver suspends the WAL receiver for d. The server keeps running, and the connection stays open.
func (n *Node) FreezeReceiver(d time.Duration) {
	n.receiverFrozenUntil = n.w.now + d
	n.w.scheduleAfter(d, func() {
		if n.pg.streaming && n.receiverFrozenUntil <= n.w.now {
			n.w.sendNewWAL(n.pg.streamSource)
		}
	})
}

// setUpstream changes the upstream of a running replica.
func (n *Node) setUpstream(upstream string) {
	if n.pg.upstream == upstream {
		if !n.pg.streaming {
			n.connectWALReceiver()
		}
		return
	}
	n.pg.upstream, n.disk.upstream = upstream, upstream
	n.pg.streaming, n.pg.streamSource, n.pg.walInTransit = false, nil, false
	n.connectWALReceiver()
}
