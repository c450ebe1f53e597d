package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

func (n *Node) clone(ctx context.Context, t *task, src postgres.Source, metadata cluster.LeaseMetadata) error {
	was := n.peers.LastTimelineInfo() // It was compared with the data that is about to be replaced.
	source, isMember := n.store.Member(src.Name)
	fromPatroni := isMember && source.Pgregent == ""
	defer n.postgres.Lock()()
	n.eventLog.RecordDivergence(ctx, nil)
	method, failed := "", ""
	// An existing data directory is renamed as a whole, which preserves all its WAL.
	err := n.postgres.Clone(ctx, src, func(p postgres.Progress) {
		t.progress.Store(&p)
		method = p.Method
		if p.Failed != "" {
			failed = fmt.Sprintf("this replica was created with the fallback method %s, because %s", p.Method, p.Failed)
		}
	})
	if err != nil {
		return err
	}
	line := metadata.Lineage()
	if method != "" && method != "basebackup" { // A backup may predate the leader's latest promotions.
		tip := n.server.ObserveNow(ctx).Control.TimelineHistory.Tip
		line = slices.DeleteFunc(slices.Clone(line), func(p cluster.Promotion) bool { return p.Timeline > tip })
	}
	if fromPatroni {
		line = withoutContradicted(line, n.server.ObserveNow(ctx).Control.TimelineHistory)
	}
	return n.inbox.RunInLoop(ctx, func() error {
		n.problems.Set(problem.CloneFallback, failed, "repair the method that failed, or remove it from create_replica_methods")
		n.walAvailability.ResetAfterClone()
		if src.SystemID != "" {
			// Otherwise the next observation discards the lineage, and a new member clones twice.
			n.lineage.SetSystemID(src.SystemID)
		}
		n.peers.ClearAheadOfPrimary()
		if src.Remote && src.Host != "" {
			n.peers.ResetProbe()
			n.publisher.markClonedFromRemote()
			return n.lineage.RecordDataFromRemote(metadata, was)
		}
		return n.lineage.RecordDataReplaced(line)
	})
}

// withoutContradicted returns the promotions of the lease record without those whose timeline begins elsewhere in the
// history of the new data. A Patroni leader does not write the record, and may have used such a timeline ID again.
func withoutContradicted(promotions []cluster.Promotion, h wal.History) []cluster.Promotion {
	return slices.DeleteFunc(slices.Clone(promotions), func(p cluster.Promotion) bool {
		begin, on := h.Begin(p.Timeline)
		return h.Known() && on && begin != p.LSN
	})
}
