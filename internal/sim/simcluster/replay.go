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
	at         wal.LSN
	generation int
}

func (n *Node) holdReplay(cause replayCause) {
	n.replay = replayFault{cause: cause, at: n.disk.tip.lsn, generation: n.pg.generation}
}

func (n *Node) replayHeld() bool {
	return n.replay.cause != 0 && n.replay.generation == n.pg.generation
}

// replayed returns the replay position of a standby.
func (n *Node) replayed() wal.LSN {
	if n.replayHeld() {
		return n.replay.at
	}
	return n.disk.tip.lsn
}

// UnblockReplay terminates the query that blocks replay, if there is one.
func (c *controller) UnblockReplay(context.Context) {
	c.a.checkYields("Controller.UnblockReplay")
	if n := c.n; n.replayHeld() && n.replay.cause == replayBlocked {
		n.replay = replayFault{}
		n.w.logf(n, "postgres: the query that blocks replay is terminated")
		n.connect()
	}
}

// finishReplay is the part of a promotion that replays the remaining WAL.
func (c *controller) finishReplay(ctx context.Context) error {
	for n := c.n; n.replayHeld(); {
		delay := time.Second
		if n.replay.cause == replayBlocked {
			delay = 150 * time.Millisecond
		}
		if err := c.a.host.sleep(ctx, delay); err != nil {
			return err
		}
		if n.replay.cause == replaySlow {
			n.replay.at += slowReplayRate
		}
		if n.replay.cause == replayBlocked || n.replay.cause == replaySlow && n.replay.at >= n.disk.tip.lsn {
			n.replay = replayFault{}
		}
	}
	return nil
}
