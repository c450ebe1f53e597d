package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// sourceOf is a member that data is copied from, and how; plain: by a base backup. Without a member only those methods
// count that need none.
func (b *base) sourceOf(member string, plain bool) (src postgres.Source, err error) {
	if member == cluster.RemotePrimary && b.config.Remote.Host == "" { // the archive of another cluster
		src = postgres.Source{Name: member, Outside: true}
	} else if member != "" {
		if src, err = b.config.source(member); err != nil {
			return src, err
		}
	}
	src.SystemID = b.store.Initialize.SystemID
	if known := b.config.Settings.Methods; src.Outside {
		src.Methods = known.Named(b.config.Remote.Methods)
	} else if !plain {
		src.Methods = known.Named(known.Order)
	}
	return src, nil
}

// restores reports whether there is a way to get data without a server to copy: for a standby cluster that does not
// exist yet among those of its own section, as it is the other cluster's data.
func (b *base) restores() bool {
	known := b.config.Settings.Methods
	order := known.Order
	if b.config.StandbyCluster && !b.store.Initialize.Valid() {
		order = b.config.Remote.Methods
	}
	return len(postgres.WithoutLeader(known.Named(order))) > 0
}

// subjectClone is the problem that data could not be got in the way that was meant.
const subjectClone = "copy"

// cloneProblemRetention is how long it is shown that another way had to do: nothing else would end it.
const cloneProblemRetention = time.Hour

func (n *Node) clone(ctx context.Context, t *task, src postgres.Source, note cluster.Note) error {
	was := n.peers.lastTimelineInfo() // compared with what is here now
	defer n.postgres.lock()()
	n.eventLog.recordDivergence(ctx, nil)
	method, failed := "", ""
	// A directory with data is renamed aside as a whole, which keeps all of its WAL.
	err := n.postgres.Clone(ctx, src, func(p postgres.Progress) {
		t.progress.Store(&p)
		method = p.Method
		if p.Failed != "" {
			failed = fmt.Sprintf("this replica was made with %s, because %s", p.Method, p.Failed)
		}
	})
	if err != nil {
		return err
	}
	line := note.Line()
	if method != "" && method != "basebackup" { // a backup may be from before the leader's last promotions
		tip := n.server.observeNow(ctx).Control.TimelineHistory.Tip
		line = slices.DeleteFunc(slices.Clone(line), func(p cluster.Promotion) bool { return p.Timeline > tip })
	}
	return n.inLoop(ctx, func() error {
		n.problems.set(subjectClone, failed)
		n.walAvailability.recloned()
		if src.SystemID != "" {
			n.lineage.setSystemID(src.SystemID) // Otherwise the next observation discards the lineage, and a new member clones twice.
		}
		n.peers.dataReplaced()
		if src.Outside && src.Host != "" {
			n.peers.resetProbe()
			n.publisher.dataCopied()
			return n.lineage.replacedFromRemote(note, was)
		}
		return n.lineage.replaced(line)
	})
}
