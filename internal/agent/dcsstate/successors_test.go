package dcsstate

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestLastKnownRelease(t *testing.T) {
	others := []string{"b", "c"}
	end := wal.Position{Timeline: 1, LSN: 100}
	for name, tc := range map[string]struct {
		holder                     string
		release                    cluster.LeaseMetadata
		replica, crashed, observed bool
		wantSuccessors             []string
		wantLastLeader             bool
	}{
		"crashed":                     {holder: "a", crashed: true, wantSuccessors: others},
		"named a successor":           {holder: "a", release: cluster.LeaseMetadata{End: end, Target: "b"}, wantSuccessors: others},
		"saw its successor":           {holder: "b", wantSuccessors: others},
		"was a replica":               {holder: "b", release: cluster.LeaseMetadata{End: end}, replica: true},
		"stopped without a successor": {holder: "a", release: cluster.LeaseMetadata{End: end}, wantLastLeader: true},
		"the agent saw the cluster":   {holder: "a", crashed: true, observed: true},
	} {
		t.Run(name, func(t *testing.T) {
			metadata, err := json.Marshal(tc.release)
			require.NoError(t, err)
			tracker := Tracker{self: component.Identity{Name: "a"}, observed: tc.observed,
				knownState: knownState{LeaseHolder: tc.holder, LeaseMetadata: string(metadata), Members: []string{"a", "b", "c"}}}
			require.Equal(t, tc.wantSuccessors, tracker.PossibleSuccessors(!tc.replica, tc.crashed))
			require.Equal(t, tc.wantLastLeader, tracker.StoppedAsLastLeader())
		})
	}
}
