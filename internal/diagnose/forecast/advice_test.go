package forecast

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// Phases with the same description are merged.
func TestDescribePhases(t *testing.T) {
	phase := func(name string, s float64) events.Phase {
		return events.Phase{Name: name, Took: events.Seconds(s * float64(time.Second))}
	}
	o := incident.Outage{From: "a", To: "b", Phases: []events.Phase{phase(incident.PhaseNotice, 1.8), phase("wait-lease", 5),
		phase("not-best", .5), phase("acquiring", .04), phase("promoting", .1), phase("promote", .4)}}
	require.Equal(t, "1.8 s until b detected the failure, 5.5 s waiting for the lease of a to expire, 0.5 s promoting PostgreSQL", describePhases(o))
	o.Phases = []events.Phase{phase("revoking", .2), phase("disconnect", .1)}
	require.Equal(t, "0.3 s revoking the lease of a", describePhases(o))
	o.Phases = append(o.Phases, phase("observe", .01), phase("revoking", .2))
	require.Equal(t, "0.5 s revoking the lease of a", describePhases(o))

	o.Kind, o.Phases = incident.KindSwitchover, []events.Phase{phase(incident.PhaseNotice, .4), phase("not-streaming", .2)}
	require.Equal(t, "0.6 s waiting for a to stop and release the lease", describePhases(o))
	o.Kind, o.Released, o.Phases = incident.KindFailover, true, []events.Phase{phase("no-leader", .1), phase("not-best", .2)}
	require.Equal(t, "0.3 s comparing WAL positions", describePhases(o))
}

// The advice for a failover names the avoidable delays.
func TestDelayed(t *testing.T) {
	o := incident.Outage{Kind: incident.KindFailover, From: "a", To: "b", Reason: eventlog.ReasonLost,
		Phases: []events.Phase{{Name: incident.PhaseStore, Took: events.Seconds(7 * time.Second)},
			{Name: string(policy.ReasonRepointing), Took: events.Seconds(time.Second)}}}
	require.Contains(t, (&clusterView{}).outageAdvice(o), "Check the health of the DCS")
	require.Equal(t, "7.0 s while the DCS was unreachable, 1.0 s waiting for the lease of a to expire", describePhases(o))
	once := describeAvoidableDelays(o)
	o.Phases = append(o.Phases, o.Phases[0])
	require.Equal(t, once, describeAvoidableDelays(o), "a second DCS outage must not repeat the advice")
	o.Phases[0].Name = incident.PhasePaused
	require.Contains(t, (&clusterView{}).outageAdvice(o), "pgregent resume")
}

func TestAdviceAfterPgCtl(t *testing.T) {
	o := incident.Outage{Kind: incident.KindFailover, From: "a", To: "b", Reason: eventlog.ReasonShutDown}
	require.Contains(t, (&clusterView{}).outageAdvice(o), "`pgregent restart`")
}

func TestPhaseOfStalledPromotion(t *testing.T) {
	o := incident.Outage{From: "a", To: "c", UnrecordedLeaders: 1, Released: true,
		Decisions: []incident.Decision{{Member: "b", Reason: "promote-timeout"}}}
	require.Equal(t, "waiting for the promotion of b, which stalled", describePhase("repointing", o))
}
