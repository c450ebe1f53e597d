package incident_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/incident"
)

// A presumed outage is attributed to the reporting member, and is added only if the event logs show no ongoing one.
func TestUnreachableLeader(t *testing.T) {
	leaderships := []incident.Leadership{{Member: "a", Epoch: 2, From: at(10)},
		{Member: "b", Epoch: 1, From: at(0), Until: at(9)}}
	outages := []incident.Outage{{Kind: incident.KindFailover, Began: at(9), Ended: at(10), From: "b", To: "a"}}
	u := incident.UnreachableLeader{By: "b", Leader: "a", LastSeen: at(100), Store: at(90), Lease: at(130), Unreachable: []string{"c"}}
	terms, out := u.AddPresumedOutage(leaderships, outages, at(120))
	require.Len(t, out, 2)
	require.Equal(t, []any{incident.KindVacancy, "b", "a", "", at(100), time.Time{}},
		[]any{out[0].Kind, out[0].By, out[0].From, out[0].To, out[0].Began, out[0].Ended})
	require.Equal(t, "a may still accept writes if it is only partitioned, until its lease expires at 03:04:10; "+
		"b itself may be partitioned; check c", out[0].Caveat)
	require.Equal(t, incident.Leadership{Member: "a", Epoch: 2, From: at(10), Until: at(100), PresumedEnd: true}, terms[0])
	require.Zero(t, leaderships[0].Until, "the argument must not be modified")

	u.Unreachable = nil
	_, out = u.AddPresumedOutage(leaderships, outages, at(140))
	require.Empty(t, out[0].Caveat)
	u.Lease = time.Time{}
	_, out = u.AddPresumedOutage(leaderships, outages, at(140))
	require.Contains(t, out[0].Caveat, "nothing fences it")

	outages[0].Ended = time.Time{}
	_, out = u.AddPresumedOutage(leaderships, outages, at(140))
	require.Equal(t, outages, out)
}
