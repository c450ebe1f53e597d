package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// sourceOf returns the source and the methods for cloning from a member. plain forces a base backup. Without a member,
// only the methods that need no leader apply.
func (b *base) sourceOf(member string, plain bool) (src postgres.Source, err error) {
	if member == cluster.RemotePrimary && b.config.Remote.Host == "" { // the remote cluster's archive
		src = postgres.Source{Name: member, Remote: true}
	} else if member != "" {
		if src, err = b.config.source(member); err != nil {
			return src, err
		}
	}
	src.SystemID = b.store.Initialize.SystemID
	if known := b.config.Settings.Methods; src.Remote {
		src.Methods = known.Named(b.config.Remote.Methods)
	} else if !plain {
		src.Methods = known.Named(known.Order)
	}
	return src, nil
}

// restores reports whether a replica creation method works without a source server. A standby cluster that does not
// exist yet needs the remote cluster's data, so only the methods in standby_cluster count.
func (b *base) restores() bool {
	known := b.config.Settings.Methods
	order := known.Order
	if b.config.StandbyCluster && !b.store.Initialize.Valid() {
		order = b.config.Remote.Methods
	}
	return len(postgres.WithoutLeader(known.Named(order))) > 0
}

// cloneProblemRetention is how long that problem is reported. No event would clear it.
const cloneProblemRetention = time.Hour

func (n *Node) clone(ctx context.Context, t *task, src postgres.Source, note cluster.LeaseMetadata) error {
	was := n.peers.lastTimelineInfo() // It was compared with the data that is about to be replaced.
	defer n.postgres.lock()()
	n.eventLog.recordDivergence(ctx, nil)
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
	line := note.Lineage()
	if method != "" && method != "basebackup" { // A backup may predate the leader's latest promotions.
		tip := n.server.observeNow(ctx).Control.TimelineHistory.Tip
		line = slices.DeleteFunc(slices.Clone(line), func(p cluster.Promotion) bool { return p.Timeline > tip })
	}
	return n.inLoop(ctx, func() error {
		n.problems.set(problem.CloneFallback, failed, "repair the method that failed, or remove it from create_replica_methods")
		n.walAvailability.recloned()
		if src.SystemID != "" {
			// Otherwise the next observation discards the lineage, and a new member clones twice.
			n.lineage.setSystemID(src.SystemID)
		}
		n.peers.dataReplaced()
		if src.Remote && src.Host != "" {
			n.peers.resetProbe()
			n.publisher.dataCopied()
			return n.lineage.replacedFromRemote(note, was)
		}
		return n.lineage.replaced(line)
	})
}
