package ctl

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/health"
)

// The loss of a synchronous standby can stop writes although the leader stays the same.
func TestForecastWithOutageIsNotOK(t *testing.T) {
	for outage, verdict := range map[time.Duration]string{0: "^OK: ", 10 * time.Second: "^INTERRUPTION: "} {
		var out strings.Builder
		s := &session{app: &app{Env: Env{Out: &out}}}
		s.status.Leader = "pg1"
		s.printForecast(health.Forecast{Lost: []string{"pg2"}, Leader: "pg1", Writes: true, Outage: outage}, "none")
		require.Regexp(t, verdict, out.String())
	}
}

func TestForecastWhileLeaderIsStarting(t *testing.T) {
	for verdict, remedies := range map[string][]string{"^INTERRUPTION: ": nil, "^OUTAGE: ": {"bring pg2 back online"}} {
		var out strings.Builder
		s := &session{app: &app{Env: Env{Out: &out}}}
		s.status.Leader = "pg1"
		s.status.Members = []admin.Member{{Name: "pg1", State: admin.StateStarting}}
		s.printForecast(health.Forecast{Lost: []string{"pg2"}, Leader: "pg1", Remedies: remedies}, "none")
		require.Regexp(t, verdict, out.String())
	}
}
