package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
)

func TestLongestLeaderSilence(t *testing.T) {
	f := healthy()
	require.Nil(t, f.evaluate().LeaderSilence)

	f.pg2.Status.Pgregent.LongestLeaderSilence = 0.45
	f.pg3.Status.Pgregent.LongestLeaderSilence = 0.31
	result := f.evaluate()
	require.Equal(t, &health.LeaderSilence{Seconds: 0.45, SeenBy: "pg2", ToleranceSeconds: 0.6}, result.LeaderSilence)
	require.Equal(t, OK, result.Verdict)
	require.Contains(t, result.Text(), "0.45 s")
}
