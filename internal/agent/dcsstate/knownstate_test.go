package dcsstate

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/knownstate"
	"github.com/pgregent/pgregent/internal/lease"
)

// A leader that abandons its promotion may have replaced its WAL. One that is promoted again has only continued it.
func TestWALMayBeReplaced(t *testing.T) {
	record := func(epoch uint64, metadata cluster.LeaseMetadata) lease.Record {
		b, err := json.Marshal(metadata)
		require.NoError(t, err)
		return lease.Record{Epoch: epoch, Holder: "b", Metadata: b}
	}
	first := cluster.Promotion{Timeline: 3, LSN: 0x100, ID: "4-b/s1"}
	known := record(4, cluster.LeaseMetadata{Promotion: first})
	tracker := KnownStateTracker{State: knownstate.State{SystemID: "1", Lease: known}}

	sameTimeline := cluster.LeaseMetadata{Promotion: cluster.Promotion{Timeline: 3, LSN: 0x200, ID: "5-b/s1"}}
	require.True(t, tracker.LeaderMayHaveRewound(record(5, sameTimeline)))

	nextTimeline := cluster.LeaseMetadata{Promotion: cluster.Promotion{Timeline: 4, LSN: 0x200, ID: "5-b/s1"},
		Promotions: []cluster.Promotion{first}}
	require.False(t, tracker.LeaderMayHaveRewound(record(5, nextTimeline)))
}
