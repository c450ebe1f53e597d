package e2e

import (
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/diagnose/incident"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestOutageReport checks that the members' incident reports of a switchover, a crash and a machine failure match the
// outages that a continuously writing client observed.
func TestOutageReport(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig})
	c.StartAll()
	c.AwaitReady()
	w := c.StartWriter()
	old := c.AwaitLeader()
	began := time.Now()
	code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
	require.Equal(t, http.StatusOK, code, text)
	w.AwaitLongestOutage(began, 20*time.Second)
	crashed := c.AwaitReady()
	require.NoError(t, syscall.Kill(crashed.PostmasterPID(), syscall.SIGKILL))
	w.AwaitLongestOutage(time.Now(), 30*time.Second)
	c.AwaitHealthy(30 * time.Second)
	awaitRenewals(t, c) // A leader that is lost milliseconds after its restart has not saved that event yet.
	c.AwaitLeader().KillMachine()
	w.AwaitLongestOutage(time.Now(), 60*time.Second)
	crashed.Start()
	c.AwaitHealthy(40 * time.Second)
	lost := w.LostWrites()
	w.Stop()

	gaps := w.Gaps(100 * time.Millisecond)
	var outages []incident.Outage
	rig.Eventually(t, 10*time.Second, "the failed member rejoins", func() bool {
		outages = reportedOutages(t, c)
		return len(outages) == 3 && outages[0].Loss.Certain
	})
	slices.Reverse(outages)
	require.Equal(t, []string{incident.KindSwitchover, incident.KindRestart, incident.KindFailover},
		[]string{outages[0].Kind, outages[1].Kind, outages[2].Kind})
	for _, o := range outages {
		i := slices.IndexFunc(gaps, func(g rig.Gap) bool { return g.From.Before(o.Ended) && g.To.After(o.Began) })
		require.GreaterOrEqual(t, i, 0, "%+v", o)
		g := gaps[i]
		t.Logf("%s from %s to %s: write outage %v, reported as at most %v, starting %v after the last "+
			"write and ending %v before the next\ncause: %s\nwhy: %s\nafter: %s\nloss: %s",
			o.Kind, o.From, o.To, g, o.Ended.Sub(o.Began).Round(time.Millisecond),
			o.Began.Sub(g.From), g.To.Sub(o.Ended),
			o.Cause, o.Why, o.After, o.Loss.Text)
		require.Less(t, o.Began.Sub(g.From), 500*time.Millisecond)
		require.Less(t, o.Ended.Sub(g.To), 500*time.Millisecond)
		if len(o.Missing) == 0 {
			require.WithinDuration(t, g.From, o.Began, time.Second)
			require.WithinDuration(t, g.To, o.Ended, 2*time.Second, "the client needs a moment to reconnect")
		}
	}
	t.Logf("%d acknowledged writes were lost", lost)
	if lost > 0 {
		require.Positive(t, outages[2].Loss.Bytes)
	}
	require.Zero(t, outages[0].Loss.Bytes+outages[1].Loss.Bytes)
}

// reportedOutages collects the events of all members and returns the outages.
func reportedOutages(t *testing.T, c *rig.Cluster) []incident.Outage {
	client := rest.NewClient(rest.ClientOptions{})
	var all []events.Event
	for _, d := range c.Nodes {
		some, err := client.Events(t.Context(), fmt.Sprintf("http://%s:%d/patroni", d.Host, d.APIPort), time.Time{}, 0)
		require.NoError(t, err)
		all = append(all, some.Parse()...)
	}
	_, outages := incident.Reconstruct(all, time.Now())
	return outages
}
