package simcluster

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// replayCause is why a standby's replay is behind the WAL that it has received.
type replayCause int

const (
	replayBlocked replayCause = iota + 1 // by a query, which a promotion terminates
	replaySlow                           // a promotion replays slowReplayRate bytes per second
	replayHung                           // until the server is restarted
)

const slowReplayRate wal.LSN = 100

// replayFault holds replay at a position, for one generation of the postmaster.
type replayFault struct {
	cause      replayCause
	heldLSN    wal.LSN
	generation int
}

func (n *Node) holdReplay(cause replayCause) {
	abortUnlessValidUsage(n.disk.walTip != nil)
	n.replayFault = replayFault{cause: cause, heldLSN: n.disk.walTip.lsn, generation: n.pg.generation}
}

// endReplayFault lets replay catch up, and a stalled promotion complete.
func (n *Node) endReplayFault() {
	n.replayFault = replayFault{}
	if s := n.pg.stalledPromotion; s != nil && n.pg.state == pgRunning {
		n.pg.stalledPromotion = nil
		n.completePromotion(s.end)
	}
}

func (n *Node) isReplayHeld() bool {
	return n.replayFault.cause != 0 && n.replayFault.generation == n.pg.generation
}

// replayLSN returns the replay position of a standby.
func (n *Node) replayLSN() wal.LSN {
	if n.isReplayHeld() {
		return n.replayFault.heldLSN
	}
	return n.disk.walTip.lsn
}

// UnblockReplay terminates the query that blocks replay, if there is one.
func (c *controller) UnblockReplay(context.Context) {
	c.a.checkSchedulerYielded("Controller.UnblockReplay")
	if n := c.n; n.isReplayHeld() && n.replayFault.cause == replayBlocked {
		n.replayFault = replayFault{}
		n.w.logf(n, "postgres: the query that blocks replay is terminated")
		n.connectWALReceiver()
	}
}

// finishReplay is the part of a promotion that replays the remaining WAL.
func (c *controller) finishReplay(ctx context.Context) error {
	for n := c.n; n.isReplayHeld(); {
		delay := time.Second
		if n.replayFault.cause == replayBlocked {
			delay = 150 * time.Millisecond
		}
		if err := c.a.host.sleep(ctx, delay); err != nil {
			return err
		}
		if n.pg.state == pgStopped { // Its WAL may be gone, too. The promotion fails at its next step.
			break
		}
		if n.replayFault.cause == replaySlow {
			n.replayFault.heldLSN += slowReplayRate
		}
		if n.replayFault.cause == replayBlocked || n.replayFault.cause == replaySlow &&
			n.replayFault.heldLSN >= n.disk.walTip.lsn {
			n.replayFault = replayFault{}
		}
	}
	return nil
}

// stalledPromotion is a promotion that hangs in recovery_end_command. The new timeline is on disk, but the server still
// reports its position as a standby, so disk.walTip shows that timeline only once the server has exited.
type stalledPromotion struct {
	end            *walRecord // the end-of-recovery record
	endsAtShutdown bool       // the promotion completes just before a fast shutdown takes effect
}

// stallPromotion reports whether an injected failure stalls the promotion that has written the end-of-recovery record end.
func (n *Node) stallPromotion(end *walRecord) bool {
	isLate := n.consumeInjectedFailure("recovery-end-late")
	if !isLate && !n.consumeInjectedFailure("recovery-end") {
		return false
	}
	n.pg.stalledPromotion = &stalledPromotion{end: end, endsAtShutdown: isLate}
	n.w.oracle.unfinishedPromotions = append(n.w.oracle.unfinishedPromotions, end)
	n.disk.standbySignal = false // PostgreSQL has removed it
	n.w.logf(n, "postgres: the promotion stalls on timeline %d", end.branch.tli)
	return true
}
