package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
)

func TestFailedProbesAreRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := bare(t, Config{})
		m := n.probeMonitor
		runs := 0
		returning := func(results ...postgres.ProbeResult) probeFunc {
			return func(context.Context, bool) []postgres.ProbeResult { runs++; return results }
		}
		request := func(probe probeFunc) { n.host.Do(func() { m.runOnRequest(t.Context(), probe) }) }
		repeat := func(probe probeFunc) {
			<-time.After(probeMaxBackoff)
			n.host.Do(func() { m.retryFailedIfDue(t.Context(), probe) })
			synctest.Wait()
		}
		commit := postgres.ProbeResult{Kind: postgres.ProbeCommit, Outcome: postgres.ProbeFailed}
		login := postgres.ProbeResult{Kind: postgres.ProbeLogin, Target: "shop", Outcome: postgres.ProbeFailed}

		repeat(returning())
		require.Zero(t, runs, "an idle member runs no probes")

		request(returning(login))
		repeat(returning(untestedProbeResults(postgres.ProbeUnknown, "", "")...))
		require.Len(t, n.Report().FailedProbes, 1, "an inconclusive run clears nothing")

		repeat(func(ctx context.Context, _ bool) []postgres.ProbeResult { <-ctx.Done(); return nil })
		began := time.Now()
		request(returning(commit, login))
		require.Zero(t, time.Since(began), "a request does not wait for a repetition")
		require.Len(t, n.Report().FailedProbes, 2)

		repeat(returning()) // The database was dropped.
		runs = 0
		repeat(returning())
		require.Zero(t, runs, "a commit is not repeated")
		require.Equal(t, postgres.ProbeCommit, n.Report().FailedProbes[0].Kind)

		restarted := &api.Report{Server: postgres.Status{PostmasterStart: time.Now()}}
		m.fillReport(restarted)
		require.Empty(t, restarted.FailedProbes)
	})
}
