package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/problemcode"
	"github.com/pgregent/pgregent/problem"
)

func TestFailedComparisonKeepsOnlyDegradation(t *testing.T) {
	differences := []problem.Problem{{Code: problemcode.WorseThanLeader}, {Code: problemcode.SettingDiffers}}
	m := Member{Comparison: &api.Comparison{Member: "pg2", Differences: differences}}
	require.Equal(t, differences, m.withComparisonProblems(nil))
	m.Comparison.Error = "timeout"
	require.Equal(t, differences[:1], m.withComparisonProblems(nil))
}
