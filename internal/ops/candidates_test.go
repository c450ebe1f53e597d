package ops

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
)

// A standby that crashed before its first restartpoint on a timeline reports a history without that timeline.
func TestCandidateWithOutdatedHistoryHasNotDiverged(t *testing.T) {
	c := cluster.Cluster{Members: []cluster.Member{{Name: "b"}}}
	c.History.Lines = []cluster.HistoryEntry{{Timeline: 1, LSN: 100}, {Timeline: 2, LSN: 200}}
	whyNot := func(history ...[2]string) string {
		agent := &api.PgregentStatus{History: history, HistoryTip: wal.Timeline(len(history) + 1)}
		status := api.Status{Timeline: 3, Received: 300, Pgregent: agent}
		return evaluateCandidates(c, cluster.Failover{Candidate: "b"}, []api.PollResult{{Member: "b", Status: status}})[0].Why
	}
	require.Empty(t, whyNot([2]string{"1", "0/64"}))
	require.Contains(t, whyNot([2]string{"1", "0/64"}, [2]string{"2", "0/96"}), "diverged")
}
