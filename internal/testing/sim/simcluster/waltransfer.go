package simcluster

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// ReadWAL returns the index of the last complete record of the range in World.transferredWAL.
func (c *controller) ReadWAL(_ context.Context, _ wal.Position, to wal.LSN) ([]byte, error) {
	c.a.checkSchedulerYielded("Controller.ReadWAL")
	n, w := c.n, c.n.w
	mayWrite := n.pg.state != pgStopped && n.pg.isPrimary
	if mayWrite || n.disk.walTip == nil || n.disk.walTip.lsn < to {
		return nil, errNoData
	}
	last := n.disk.walTip
	for last.lsn > to && last.parent != nil {
		last = last.parent
	}
	w.transferredWAL = append(w.transferredWAL, last)
	return binary.AppendUvarint(nil, uint64(len(w.transferredWAL)-1)), nil
}

// AppendWAL refuses WAL of another lineage, as the comparison of the overlapping bytes does.
func (c *controller) AppendWAL(ctx context.Context, _ wal.Position, _ wal.LSN, data []byte) error {
	c.a.checkSchedulerYielded("Controller.AppendWAL")
	if err := c.sleepRandom(ctx, 10*time.Millisecond, 30*time.Millisecond, 300*time.Millisecond); err != nil {
		return err
	}
	n, w := c.n, c.n.w
	index, _ := binary.Uvarint(data)
	tip := w.transferredWAL[index]
	switch {
	case !n.acceptsConnections() || n.pg.isPrimary:
		return errors.New("not a running standby")
	case n.consumeInjectedFailure("append-wal"):
		return errInjected
	case n.disk.walTip.contains(tip):
		return nil
	case !tip.contains(n.disk.walTip):
		return errors.New("the local WAL differs from the sender's")
	case n.isReplayHeld() && tip.branch != n.disk.walTip.branch:
		return errors.New("WAL replay has not reached the new timeline")
	}
	n.disk.newestTimeline = max(n.disk.newestTimeline, tip.branch.tli)
	n.disk.walTip = tip
	w.sendNewWAL(n) // cascading replicas
	return nil
}
