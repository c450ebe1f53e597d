package ctl_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/rest"
)

// TestExplain checks the text and JSON formatting of an overview. internal/sim/simcluster checks its contents.
func TestExplain(t *testing.T) {
	say := program(t, statuses())
	all := say("explain")
	for _, part := range []string{
		"pg1 is the leader and accepts writes; 1 of 1 replicas can be promoted.\n",
		"  Lost leader:   failover to pg2 takes up to 8.5s",
		"\npg1 (leader, running)\n  If pg1 is lost now, pg2 is promoted within 8.5s",
		"\npg2 (replica, running, 1000 bytes behind)\n  pg2 would be promoted if the leader failed now.\n",
		"\nNo outage is remembered.\n",
	} {
		require.Contains(t, all, part)
	}
	one := say("explain", "pg2")
	require.Contains(t, one, "  If pg2 is lost now, pg1 remains the leader, and writes are not interrupted.\n")
	require.NotContains(t, one, "If pg1 is lost now")

	var o rest.Overview
	require.NoError(t, json.Unmarshal([]byte(say("explain", "-f", "json")), &o))
	require.Equal(t, "pg1", o.Leader)
	require.Len(t, o.Members, 2)

	require.Equal(t, "pg3 is not a member of the cluster now: pg1, pg2 are. pg1 is the leader and accepts writes; "+
		"1 of 1 replicas can be promoted", say("explain", "pg3"))
	require.Contains(t, say("explain", "-f", "xml"), `there is no format "xml"`)
	require.Contains(t, say("explain", "--outage", "2"), "there is no outage 2")
	require.Equal(t, `--outage is "x", expected a number`, say("explain", "--outage", "x"))
}

// If no member responds, explain uses the DCS alone.
func TestExplainWithoutMembers(t *testing.T) {
	all := program(t, nil)("explain")
	require.Contains(t, all, "pg1 is the leader according to the DCS but is unreachable")
	require.Contains(t, all, "\n  pg2 cannot be promoted: it is unreachable.\n")
	require.Contains(t, all, "\n  If pg1 is lost now, the cluster is left without a leader: no other member is reachable")
}
