package dcsstate

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/cluster"
)

func TestPossibleSuccessors(t *testing.T) {
	for name, tc := range map[string]struct {
		target            string
		crashed, observed bool
		want              []string
	}{
		"crashed":                     {crashed: true, want: []string{"b", "c"}},
		"handed over":                 {target: "b", want: []string{"b", "c"}},
		"stopped without a successor": {},
		"the agent saw the cluster":   {crashed: true, observed: true},
	} {
		t.Run(name, func(t *testing.T) {
			metadata, err := json.Marshal(cluster.LeaseMetadata{Target: tc.target})
			require.NoError(t, err)
			tracker := Tracker{self: component.Identity{Name: "a"}, observed: tc.observed,
				knownState: knownState{LeaseHolder: "a", LeaseMetadata: string(metadata), Members: []string{"a", "b", "c"}}}
			require.Equal(t, tc.want, tracker.PossibleSuccessors(tc.crashed))
		})
	}
}
