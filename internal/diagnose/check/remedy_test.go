package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/internal/wire/problemcode"
)

func TestForcedFailoverRemedyPrefersMostWAL(t *testing.T) {
	f := healthy()
	f.burst()
	f.pg3.Status.Received = 4500
	delete(f.keys, "leader")
	delete(f.keys, "members/pg1")
	f.Members = f.Members[1:]
	remedy := f.evaluate().Findings[0].Remedy
	require.Contains(t, remedy, "failover to pg3")
	require.NotContains(t, remedy, "failover to pg2")
}

// The former leader has the latest commits, and responds. A forced failover would discard them.
func TestNoForcedFailoverWhileFormerLeaderResponds(t *testing.T) {
	for _, hasKey := range []bool{true, false} {
		f := healthy()
		f.burst()
		delete(f.keys, "leader")
		if !hasKey {
			delete(f.keys, "members/pg1")
		}
		f.pg1.Status = rest.Status{State: cluster.StateStopped, Role: cluster.RolePrimary, Pgregent: &api.PgregentStatus{Version: "1"}}
		require.NotContains(t, f.remedy(t, problemcode.NoLeader), "--force")
	}
}
