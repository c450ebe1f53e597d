package lineage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// A node calls its announced promotion abandoned only if it knows that it has not started it and no longer can. Otherwise
// the other members would elect one that has diverged from the last primary (invariant I12).
func TestAbandonedPromotions(t *testing.T) {
	const id = "3-b/s"
	own := cluster.LeaseMetadata{Promotion: cluster.Promotion{Timeline: 2, LSN: 50, ID: id},
		Before: &cluster.LeaseMetadata{Promotion: cluster.Promotion{Timeline: 2, LSN: 60, ID: "2-a/s"}}}
	since := func(epoch uint64) *Tracker {
		p := trackerOf(t, postgres.Status{})
		p.self.Name = "b"
		require.Empty(t, p.AbandonedPromotions(own, 0), "the DCS has not been read")
		p.ObserveEpoch(epoch)
		return p
	}

	p := since(1)
	require.NoError(t, p.Open())
	p.ObserveEpoch(3)
	require.Equal(t, []string{id}, p.AbandonedPromotions(own, 0), "after a restart of the agent")
	replaced := cluster.LeaseMetadata{Promotion: cluster.Promotion{Timeline: 2, LSN: 40, ID: "4-c/s"}, Before: &own}
	require.Equal(t, []string{id}, p.AbandonedPromotions(replaced, 0), "after another announcement")
	require.Empty(t, p.AbandonedPromotions(own, 3), "its epoch is open")

	require.NoError(t, p.RecordIntent(PromotionIntent{Epoch: 3, ID: id}))
	require.Empty(t, p.AbandonedPromotions(own, 0), "it was started")
	require.NoError(t, p.RecordDataReplaced(nil))
	require.NoError(t, p.Open())
	require.Empty(t, p.AbandonedPromotions(own, 0), "it was started, and the data was replaced")

	require.Empty(t, since(3).AbandonedPromotions(own, 0), "the state was lost after the announcement")
	require.Empty(t, since(0).AbandonedPromotions(own, 0), "the state and the DCS were lost, and the DCS was restored")
}
