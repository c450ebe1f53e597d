package simcluster

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// A member has a long grant to an unknown sender on its disk. The grant stays in effect, is reported until it
// expires, and is part of every forecast.
func TestOutstandingGrant(t *testing.T) {
	const ttl = 45 * time.Second
	begin := func(t *testing.T, s situation) *Scenario {
		s.setup = "cluster a b c failsafe=on; kill b"
		play := s.begin(t)
		files := play.World().Node("b").stateFiles
		var file struct {
			Format   int              `json:"format"`
			Scope    string           `json:"scope"`
			SystemID string           `json:"system_id"`
			State    lease.VoterState `json:"state"`
		}
		require.NoError(t, json.Unmarshal(files["voter.json"], &file))
		// After a reboot, a grant counts in full.
		file.State.Grant = lease.Grant{To: "x", Nonce: "forged", TTL: lease.Seconds(ttl)}
		files["voter.json"] = must(json.Marshal(file))
		s.do(t, play, "restart b; run 5s")
		return play
	}

	t.Run("reported", func(t *testing.T) {
		play := begin(t, situation{})
		b := play.World().Node("b")
		require.Len(t, b.agent.node.Report().Problems, 1)
		play.World().Run(ttl)
		require.Empty(t, b.agent.node.Report().Problems)
	})

	t.Run("delays a failover", func(t *testing.T) {
		s := situation{lost: "a"}
		play := begin(t, s)
		f := forecastOf(t, play.World(), strings.Fields(s.lost))
		s.lose(t, play)
		leader, first, _ := play.World().writes(2 * ttl)
		require.Greater(t, first, ttl/2)
		require.Equal(t, leader, f.Leader)
		require.Less(t, first, ttl*101/100)
	})

	t.Run("is not available to the leader", func(t *testing.T) {
		s := situation{lost: "dcs c"}
		play := begin(t, s)
		f := forecastOf(t, play.World(), strings.Fields(s.lost))
		s.lose(t, play)
		leader, _, _ := play.World().writes(ttl / 2)
		require.Empty(t, leader)
		require.Empty(t, f.Leader)
	})
}
