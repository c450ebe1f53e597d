package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestForecastWithBrokenLink(t *testing.T) {
	embedded := func(f *fixture) { f.keys["dcs_voters"] = `{"voters":["pg1","pg2","pg3"]}` }
	quorum := func(f *fixture) {
		f.configure(`,"synchronous_mode":"quorum"`)
		f.keys["sync"] = `{"leader":"pg1","sync_standby":"pg2,pg3","quorum":1}`
	}
	for name, c := range map[string]struct {
		setup            func(*fixture)
		mutual, possible bool
	}{
		"the DCS loses its majority":    {setup: embedded, mutual: true},
		"no candidate reaches a quorum": {setup: quorum, mutual: true},
		"only one end reports it":       {setup: quorum, possible: true},
		"the election does not need it": {setup: func(*fixture) {}, mutual: true, possible: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := healthy()
			c.setup(f)
			f.pg2.Status.Pgregent.Unreachable = []string{"pg3"}
			if c.mutual {
				f.pg3.Status.Pgregent.Unreachable = []string{"pg2"}
			}
			result := f.evaluate()
			require.Equal(t, c.possible, result.Failover.Possible, result.Text())
			if !c.possible {
				require.Equal(t, Critical, result.Verdict)
				require.Contains(t, result.Findings[0].Cause, "between pg2 and pg3")
				require.Contains(t, result.Findings[0].Remedy, "repair the network")
			}
		})
	}
}

func TestForecastGivesWorstCandidate(t *testing.T) {
	f := healthy()
	f.pg2.Status.Pgregent.ReceiveRate = 1
	f.pg3.Status.Received = 3000
	failover := f.evaluate().Failover
	require.Equal(t, []string{"pg3"}, failover.OtherCandidates)
	require.EqualValues(t, 2000, failover.LagBytes)

	f = healthy()
	for _, m := range []*Member{f.pg2, f.pg3} {
		m.Status.ReplicationState = ""
		m.Status.Received = 100 << 20
		m.Status.Replayed = 4000
	}
	require.Equal(t, []string{"pg3"}, f.evaluate().Failover.OtherCandidates, "either may finish its replay first")
}

func TestProbesReplaceLastPollInForecast(t *testing.T) {
	for outcome, lastPoll := range map[feature.ProbeOutcome][]string{feature.ProbeFailed: nil, feature.ProbePassed: {"pg2", "pg3"}} {
		f := healthy()
		f.keys["dcs_voters"] = `{"voters":["pg1","pg2","pg3"]}`
		for m, target := range map[*Member]string{f.pg2: "pg3", f.pg3: "pg2"} {
			m.Status.Pgregent.Unreachable = lastPoll
			m.Probes = api.Probes{Member: m.Name, Results: []feature.ProbeResult{{Kind: api.ProbeAPI, Target: target, Outcome: outcome}}}
		}
		require.Equal(t, outcome == feature.ProbePassed, f.evaluate().Failover.Possible)
	}
}

func TestForecastWithRefusedReplication(t *testing.T) {
	for _, refusing := range []string{"pg2", "pg3"} {
		f := healthy()
		f.configure(`,"synchronous_mode":"quorum"`)
		f.keys["sync"] = `{"leader":"pg1","sync_standby":"pg2,pg3","quorum":1}`
		f.pg2.Status.Pgregent.ReceiveRate = 1 // Either standby can win.
		require.False(t, f.evaluate().Failover.Unreplicated)
		for _, m := range []*Member{f.pg2, f.pg3} {
			m.Probes = api.Probes{Member: m.Name,
				Results: []feature.ProbeResult{{Kind: feature.ProbeReplication, Target: refusing, Outcome: feature.ProbeFailed}}}
		}
		require.True(t, f.evaluate().Failover.Unreplicated, refusing)
	}
}
