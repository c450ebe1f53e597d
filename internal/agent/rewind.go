package agent

import (
	"context"
	"fmt"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// rewind preserves the WAL that would be lost and then runs pg_rewind.
func (n *Node) rewind(ctx context.Context, src postgres.Source, fork, end wal.Position, note cluster.LeaseMetadata) error {
	was := n.peers.lastTimelineInfo() // It was compared with the data that is about to be replaced.
	defer n.postgres.lock()()
	n.trace.step(stepSetAside)
	loss, err := n.postgres.PreserveDivergedWAL(ctx, fork, end)
	if err != nil {
		return fmt.Errorf("the WAL that the leader lacks could not be set aside, so nothing was rewound: %w", err)
	}
	n.log.Warn("WAL that the leader lacks is set aside before the rewind",
		"fork", loss.Fork.String(), "end", loss.End.String(), "bytes", loss.Bytes, "saved_to", loss.SavedTo)
	n.eventLog.recordDivergence(ctx, &events.Divergence{Fork: loss.Fork, End: loss.End, Bytes: int64(loss.Bytes),
		SavedTo: loss.SavedTo})
	n.trace.step(stepRewind)
	if err := n.postgres.Rewind(ctx, src); err != nil {
		return err
	}
	// pg_rewind relies on checkpoints. If the leader has made none since its promotion, pg_rewind does nothing and
	// reports success. Trusting that would mistake the local WAL for the leader's (hazards B10, B11).
	if tip := n.server.observeNow(ctx).Control.TimelineHistory.Tip; !src.Remote && tip != 0 &&
		tip < note.Promotion.Timeline {
		return fmt.Errorf("pg_rewind has changed nothing: the WAL here is still on timeline %d, and that of %s on %d",
			tip, src.Name, note.Promotion.Timeline)
	}
	return n.inLoop(ctx, func() error {
		n.counters["rewound_bytes_total"] += float64(loss.Bytes)
		if src.Remote {
			n.peers.resetProbe()
			return n.lineage.replacedFromRemote(note, was)
		}
		return n.lineage.replaced(note.Lineage())
	})
}

func (n *Node) measureWALEnd(ctx context.Context, _ *task) error {
	defer n.postgres.lock()()
	end, err := n.postgres.WALEnd(ctx)
	if err != nil {
		return err
	}
	return n.inLoop(ctx, func() error { n.lineage.setWALEnd(end); return nil })
}
