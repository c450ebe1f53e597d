package ctl

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
)

// The loss of a synchronous standby can stop writes although the leader stays the same.
func TestForecastWithOutageIsNotOK(t *testing.T) {
	for interrupted, verdict := range map[bool]string{false: "^OK: ", true: "^INTERRUPTION: "} {
		var out strings.Builder
		s := &session{app: &app{Env: Env{Out: &out}}}
		s.status.Leader = "pg1"
		s.printForecast(health.Forecast{Lost: []string{"pg2"}, Leader: "pg1", Writes: true, Interrupted: interrupted}, "none")
		require.Regexp(t, verdict, out.String())
	}
}

func TestForecastWhileLeaderIsStarting(t *testing.T) {
	for resumes, verdict := range map[bool]string{true: "^INTERRUPTION: .*writes wait for PostgreSQL", false: "^OUTAGE: "} {
		var out strings.Builder
		s := &session{app: &app{Env: Env{Out: &out}}}
		s.status.Leader = "pg1"
		s.printForecast(health.Forecast{Lost: []string{"pg2"}, Leader: "pg1", Interrupted: resumes}, "none")
		require.Regexp(t, verdict, out.String())
	}
}
