package lineage

import "github.com/pgregent/pgregent/internal/cluster"

// A member announces its promotion in the lease record, but may never start it: the response to its acquisition is
// lost, or its agent stalls or dies. Its server can then receive another promotion's timeline with the announced ID,
// from the previous leader or a remote cluster. Positions no longer show that the announced promotion never happened.
// Only that member knows, so it tells the others.
//
// Safety: a promotion needs a saved intent, and then the guard's permission in the epoch of the announcement. An epoch
// that is not open when its record is read never opens. So a promotion without an intent has not happened by then, and
// never will. A node that has lost its state makes no statement about the epochs before the loss.

// ObserveEpoch takes in the epoch of the lease record, or 0 if there is none. A node without saved state may have been
// promoted in any epoch up to the first one that it reads. A missing record proves nothing, because it may be restored.
func (p *Tracker) ObserveEpoch(epoch uint64) {
	if p.NoPromotionSince == 0 && epoch != 0 {
		p.NoPromotionSince = epoch + 1
		p.persist()
	}
}

// AbandonedPromotions returns the IDs of the promotions in metadata that this node has announced and will never start.
// openEpoch is the epoch in which it holds the lease, or 0.
func (p *Tracker) AbandonedPromotions(metadata cluster.LeaseMetadata, openEpoch uint64) (ids []string) {
	if p.NoPromotionSince == 0 || p.guard.Err != nil {
		return nil
	}
	for ; metadata.Promotion.ID != ""; metadata = metadata.WithoutPromotion() {
		announced := metadata.Promotion
		if announced.Member() != p.self.Name {
			continue
		}
		mayHaveStarted := announced.Epoch() < p.NoPromotionSince || p.HasStartedPromotion(announced.ID)
		if !mayHaveStarted && announced.Epoch() != openEpoch {
			ids = append(ids, announced.ID)
		}
	}
	return ids
}
