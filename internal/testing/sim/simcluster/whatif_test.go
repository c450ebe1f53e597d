package simcluster

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/format/actionkind"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// situation is a cluster and the members that fail in it.
type situation struct{ name, setup, lost string }

func situations() []situation {
	return []situation{
		{"the leader", "cluster a b c", "a"},
		{"a replica", "cluster a b c", "b"},
		{"both replicas", "cluster a b c", "b c"},
		{"leader and a replica", "cluster a b c", "a b"},
		{"one of two", "cluster a b", "a"},
		{"the only one", "cluster a", "a"},
		{"a long ttl", "cluster a b c ttl=20 loop_wait=5", "a"},
		{"one has more WAL", "cluster a b c; slow-wal b 10s; write a 5000; run 1s", "a"},
		{"priority", "cluster a b c; tag c failover_priority=5; run 3s", "a"},
		{"nofailover", "cluster a b c; tag b nofailover=true; run 3s", "a"},
		{"no eligible member", "cluster a b; tag b nofailover=true; run 3s", "a"},
		{"too far behind", "cluster a b; slow-wal b 1000s; write a 9000000; run 12s", "a"},
		{"failsafe", "cluster a b c failsafe=on", "a"},
		{"failsafe, two at once", "cluster a b c failsafe=on", "a b"},
		{"failsafe, two of five", "cluster a b c d e failsafe=on", "a b"},
		{"failsafe, three of five", "cluster a b c d e failsafe=on", "a b c"},
		{"failsafe, one was lost before", "cluster a b c failsafe=on; kill b; run 30s", "a"},
		{"failsafe, one was stopped before", "cluster a b c failsafe=on; stop b; run 3s", "a"},
		{"synchronous", "cluster a b c synchronous_mode=on; run 10s", "a"},
		{"synchronous, the standby", "cluster a b c synchronous_mode=on; run 10s", "b"},
		{"synchronous, both", "cluster a b c synchronous_mode=on; run 10s", "a b"},
		{"synchronous, all standbys", "cluster a b c synchronous_mode=on; run 10s", "b c"},
		{"strict", "cluster a b c synchronous_mode=on synchronous_mode_strict=true; run 10s", "a"},
		{"strict, all standbys", "cluster a b c synchronous_mode=on synchronous_mode_strict=true; run 10s", "b c"},
		{"strict, one of two", "cluster a b synchronous_mode=on synchronous_mode_strict=true; run 10s", "a"},
		{"strict, the only local standby", "cluster a@east b@east c@west synchronous_mode=quorum synchronous_mode_strict=true " +
			"synchronous_cross_site=local_only; run 10s", "b"},
		{"quorum", "cluster a b c synchronous_mode=quorum; run 10s", "a"},
		{"quorum, two", "cluster a b c synchronous_mode=quorum; run 10s", "a b"},
		{"quorum, two of five", "cluster a b c d e synchronous_mode=quorum synchronous_node_count=2; run 10s", "a b"},
		{"quorum, three of five", "cluster a b c d e synchronous_mode=quorum synchronous_node_count=2; run 10s", "a b c"},
		{"quorum, early", "cluster a b c synchronous_mode=quorum early=on; run 10s", "a"},
		{"quorum, two, early", "cluster a b c synchronous_mode=quorum early=on; run 10s", "a b"},
		{"quorum, three of five, early", "cluster a b c d e synchronous_mode=quorum early=on; run 10s", "a b c"},
		{"synchronous, early, failsafe", "cluster a b c synchronous_mode=on failsafe=on early=on; run 10s", "a"},
		{"synchronous, early, one of two", "cluster a b synchronous_mode=on early=on; run 10s", "a"},
		{"pause", "cluster a b c; pause on; run 5s", "a"},
		{"after a failover", "cluster a b c; kill a; run 20s; restart a; run 20s", "b"},
		{"after a crash failover", "cluster a b c; write a 1400000000; run 4s; kill-postgres a; run 30s", "b"},
		{"full disk", "cluster a b c; fill-disk b; run 5s", "a"},
		{"all disks full", "cluster a b c; fill-disk b; fill-disk c; run 5s", "a"},
		{"the DCS", "cluster a b c", "dcs"},
		{"failsafe, the DCS", "cluster a b c failsafe=on", "dcs"},
		{"failsafe, the DCS and one", "cluster a b c failsafe=on", "dcs b"},
		{"failsafe, the DCS and two", "cluster a b c failsafe=on", "dcs b c"},
		{"failsafe, the DCS and the leader", "cluster a b c failsafe=on", "dcs a"},
		{"failsafe, the DCS and one of two", "cluster a b failsafe=on", "dcs b"},
		{"failsafe, the DCS again, with a member that may run Patroni",
			"cluster a b c failsafe=on; kill c; cut a dcs; cut b dcs; run 20s; heal; run 3s", "dcs"},
		{"failsafe, the DCS, with a Patroni member", "cluster a b c:patroni failsafe=on", "dcs"},
		{"synchronous, the DCS and the standby", "cluster a b c failsafe=on synchronous_mode=on; run 10s", "dcs b"},
		{"pause, the DCS", "cluster a b c; pause on; run 5s", "dcs"},
		{"Patroni's leader", "cluster a b:patroni c; switchover a b; run 60s", "b"},
		{"Patroni alone is left", "cluster a b:patroni", "a"},
		{"standby cluster", "cluster a b c; add-remote r; standby-cluster r; run 30s", "a"},
		{"the most WAL is on a member that is tagged nofailover", "cluster a b c synchronous_mode=quorum synchronous_node_count=2; " +
			"tag b nofailover=true; run 10s; slow-wal c 1000s; write a 5000; run 3s", "a"},
		{"quorum, a standby is down", "cluster a b c synchronous_mode=quorum; run 10s; break b; kill-postgres b; run 30s", "a"},
		{"its server is down", "cluster a b; break b; kill-postgres b; run 5s", "a"},
	}
}

// begin runs the scenario that sets up the situation.
func (s situation) begin(t *testing.T) *Scenario {
	t.Helper()
	play := NewScenario(Options{}, true)
	t.Cleanup(func() { play.World().Close() })
	s.do(t, play, s.setup)
	return play
}

func (situation) do(t *testing.T, play *Scenario, commands string) {
	t.Helper()
	for c := range strings.SplitSeq(commands, ";") {
		require.NoError(t, play.Do(strings.TrimSpace(c)))
	}
}

// lose makes the members fail.
func (s situation) lose(t *testing.T, play *Scenario) {
	t.Helper()
	for name := range strings.FieldsSeq(s.lost) {
		if name != health.LostDCS {
			s.do(t, play, "kill "+name)
			continue
		}
		for _, n := range play.World().nodes {
			s.do(t, play, "cut "+n.host+" dcs")
		}
	}
}

// whatIf makes a forecast from what a member reads from the DCS and hears from the other members.
func whatIf(ctx context.Context, w *World, m *ha.Node, lost []string) (health.Forecast, error) {
	snapshot, err := m.ReadSnapshot(ctx)
	if err != nil {
		return health.Forecast{}, err
	}
	state, report := cluster.FromSnapshot(snapshot), m.Report()
	own := api.PollResult{Member: report.Name, Status: report.PeerStatus(wallClock(w.now))}
	others := slices.DeleteFunc(slices.Clone(state.KnownMembers(state.Config.FailsafeMode)), func(other cluster.Member) bool {
		return other.Name == report.Name || other.APIURL == ""
	})
	statuses := m.PollMembers(ctx, others)
	return forecast.WhatIf(snapshot, append(statuses, own.WithUnreachable(api.UnreachableMembers(statuses))), lost...)
}

// forecastOf requests a forecast from one of the members, possibly one that is about to fail.
func forecastOf(t *testing.T, w *World, lost []string) (f health.Forecast) {
	t.Helper()
	asked := w.nodes[slices.IndexFunc(w.nodes, func(n *Node) bool { return n.AgentRunning() && !n.isPatroni })]
	err, done := error(nil), false
	asked.runInAgent(func(ctx context.Context, m *ha.Node) {
		f, err = whatIf(ctx, w, m, lost)
		done = true
	})
	require.True(t, w.RunUntil(5*time.Second, func() bool { return done }),
		"%s returned no forecast:\n%s", asked.name, w.Status())
	require.NoError(t, err)
	return f
}

// writes lets clients write to any primary. It returns the final leader, the time of the first acknowledged commit, and
// whether commits were acknowledged near the end.
func (w *World) writes(within time.Duration) (leader string, first time.Duration, last bool) {
	return w.writesAt(within, func(*Node) bool { return true })
}

// writesAt is like writes, but its results describe only the nodes that count.
func (w *World) writesAt(within time.Duration, counts func(*Node) bool) (leader string, first time.Duration, last bool) {
	began, first, lastWrite := w.now, time.Duration(-1), time.Duration(0)
	for w.now-began < within {
		// A server that becomes writable during this step has no waiting commits only because it has had no client yet.
		hasClient := map[*Node]bool{}
		for _, n := range w.nodes {
			hasClient[n] = n.Writable()
			if n.Writable() && len(n.pg.waitingCommits) == 0 {
				n.Write(100)
			}
		}
		w.Run(50 * time.Millisecond)
		leader = ""
		for _, n := range w.nodes {
			if !counts(n) {
				continue
			}
			if n.isActiveLeader() {
				leader = n.name
			}
			acknowledged := hasClient[n] && len(n.pg.waitingCommits) == 0
			if acknowledged && n.Writable() && !n.isRemote {
				lastWrite = w.now
			}
		}
		if lastWrite > 0 && first < 0 {
			first = w.now - began
		}
	}
	return leader, first, w.now-lastWrite < within/4
}

// maxOutage returns the protocol's limit for the time from a failure to the next acknowledged commit. f is the forecast
// for that failure, which must not have happened yet.
func maxOutage(w *World, f health.Forecast) time.Duration {
	if !f.Interrupted {
		return 100 * time.Millisecond
	}
	const work = time.Second // for the election, the promotion and the change of the synchronous standbys
	c := cluster.FromSnapshot(w.store.snapshot())
	if f.Leader == c.Leader.Name { // Commits wait one loop_wait for another standby (I6).
		return c.Config.LoopWait + work
	}
	// The lease expires a ttl after its last renewal (R4b). So does the key of a failed standby, until which a candidate
	// that reaches no other member may consider itself isolated, and a new leader may wait for that standby.
	limit := c.Config.TTL + work
	others := slices.DeleteFunc(slices.Clone(c.Members), func(m cluster.Member) bool { return m.Name == c.Leader.Name })
	losesStandby := slices.ContainsFunc(others, func(m cluster.Member) bool {
		return slices.Contains(f.Lost, m.Name) || !w.Node(m.Name).AgentRunning()
	})
	isEarly := !policy.WhyNoEarlyFailover(c.Sync, policy.Config{Dynamic: c.Config.Dynamic}, c.Leader.Name).Applies()
	if isEarly && !losesStandby && len(c.Sync.Standbys) > 0 { // R15
		limit = c.Config.LeaderSilenceTolerance + work
	}
	if f.Unreplicated { // I6
		limit += c.Config.LoopWait
	}
	return limit
}

// remedy translates one of the remedies into scenario commands.
func remedy(advice forecast.Remedy) string {
	var commands []string
	switch advice.Action.Kind {
	case actionkind.RestoreDCS:
		commands = []string{"heal"}
	case actionkind.StartMember:
		commands = []string{"restart " + strings.ReplaceAll(advice.Member, " and ", " ")}
	}
	for _, r := range []struct{ pattern, command string }{
		{`pgregent resume`, "pause off"},
		{`^repair (\w+);`, "repair $1"},
		{`remove the tag nofailover from the configuration of (\w+),`, "tag $1 nofailover=false"},
		{`-s failsafe_mode=false`, "failsafe off"},
		{`pgregent failover --candidate (\w+) --force`, "failover $1"},
		{`-s (synchronous_\w+=\w+)`, "set $1"},
	} {
		pattern := regexp.MustCompile(r.pattern)
		if match := pattern.FindString(advice.Text); match != "" {
			commands = append(commands, pattern.ReplaceAllString(match, r.command))
		}
	}
	return cmp.Or(strings.Join(commands, "; "), advice.Text) // The advice itself is not a valid command.
}

// TestWhatIf makes members fail, and compares the result with the earlier forecast. If writes do not resume, it tries
// each remedy.
func TestWhatIf(t *testing.T) {
	for _, s := range situations() {
		t.Run(s.name, func(t *testing.T) {
			play := s.begin(t)
			w, lost := play.World(), strings.Fields(s.lost)
			f := forecastOf(t, w, lost)
			t.Logf("%+v", f)
			snapshot, limit := w.store.snapshot(), maxOutage(w, f)
			s.lose(t, play)
			leader, first, writes := w.writes(60 * time.Second)
			t.Logf("actual: leader %q, first write after %v, writes continue: %v", leader, first, writes)
			require.Equal(t, leader, f.Leader)
			require.Equal(t, writes, f.Writes, f.Why)
			require.Empty(t, w.Violations())
			if writes {
				require.Empty(t, f.Why)
				require.LessOrEqual(t, first, limit)
				return
			}
			require.NotEmpty(t, f.Why)
			dcsDown := slices.Contains(lost, health.LostDCS)
			if !dcsDown { // During a DCS outage, check has only the last known content.
				snapshot = w.store.snapshot()
			}
			remedies := forecast.Remedies(snapshot, w.statuses(), dcsDown)
			t.Logf("remedies: %q", remedies)
			require.Equal(t, s.name == "standby cluster", len(remedies) == 0, "only a standby cluster needs no remedy")
			for i, advice := range remedies {
				if isDangerous := strings.Contains(advice.Text, "--force"); isDangerous {
					require.Positive(t, i, "a harmless remedy comes first")
					require.Regexp(t, "^only if ", advice.Text)
				}
				play := s.begin(t)
				s.lose(t, play)
				s.do(t, play, "run 60s; "+remedy(advice))
				_, _, writes := play.World().writes(60 * time.Second)
				require.True(t, writes, "no member accepts writes after the remedy %q:\n%s", advice, play.World().Status())
			}
		})
	}
}

// A standby that has lost both other members waits for the key of the first to expire, and then needs no votes.
func TestWhatIfSoonAfterLossOfStandby(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum failsafe=on early=on; run 10s; kill c; run 3s", lost: "a"}
	play := s.begin(t)
	f := forecastOf(t, play.World(), []string{"a"})
	require.Equal(t, "b", f.Leader, f.Why)
	const isDown = ", which does not respond but has a key in the DCS, is down"
	assumptions := []string{"c" + isDown, "the member key of c expires before that of a"}
	require.Equal(t, assumptions, f.Assumptions)
	limit := maxOutage(play.World(), f)
	s.lose(t, play)
	f = forecastOf(t, play.World(), nil)
	require.Equal(t, "b", f.Leader, f.Why)
	require.Equal(t, append([]string{"a" + isDown}, assumptions...), f.Assumptions)
	leader, first, _ := play.World().writes(20 * time.Second)
	require.Equal(t, "b", leader)
	require.LessOrEqual(t, first, limit)
}

// If the keys expire in the other order, the standby needs votes. Later forecasts must not promise a failover.
func TestWhatIfAfterLossOfLeaderAndThenStandby(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=on failsafe=on early=on; run 10s; cut b c; kill a; run 3s; kill c; run 20s"}
	w := s.begin(t).World()
	f := forecastOf(t, w, nil)
	leader, _, _ := w.writes(20 * time.Second)
	require.Equal(t, leader, f.Leader, f.Why)
}

// A leader that runs on grants has no key. The forecast treats it as failed, and says so.
func TestWhatIfWhileLeaderHasNoKey(t *testing.T) {
	w := situation{setup: "cluster a b c failsafe=on; run 10s; cut a dcs; run 15s"}.begin(t).World()
	f, err := forecast.WhatIf(w.store.snapshot(), w.statuses())
	require.NoError(t, err)
	require.Contains(t, f.DescribeAssumptions(), "a, which accepts writes")
}

// A standby whose PostgreSQL is starting responds, but that must not let a member without its commits take over.
func TestStartingStandbyIsReachable(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum early=on; run 10s; slow-wal c 1000s; write a 1400000000; run 4s; " +
		"freeze a 1s; kill-postgres b; run 200ms; kill-agent b; restart b; kill a"}
	w := s.begin(t).World()
	status := func() api.PollResult { return api.PollResult{Member: "b", Status: w.Node("b").peerStatus()} }
	require.True(t, w.RunUntil(time.Second, func() bool {
		return w.Node("b").AgentRunning() && status().Status.Role == cluster.RoleReplica
	}))
	require.EqualValues(t, policy.ReasonStarting, status().Status.Pgregent.Reason)
	require.True(t, status().PolicyPeer(cluster.Member{}).Reachable)
	leader, _, _ := w.writes(20 * time.Second)
	require.Equal(t, "b", leader, w.Status())
	require.Empty(t, w.Violations())
}

// After a power failure, PostgreSQL runs only on the members that were rolled back. The advice must still name the
// standby that has every commit.
func TestRemedyNamesIntactStandby(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum; run 3s; snapshot a; snapshot b; write a 500; run 5s; " +
		"kill a b c; roll-back a; roll-back b; restart a b c; run 30s"}
	play := s.begin(t)
	f := forecastOf(t, play.World(), nil)
	remedies := forecast.Remedies(play.World().store.snapshot(), play.World().statuses(), false)
	require.NotEmpty(t, remedies)
	require.Equal(t, "failover c", remedy(remedies[0]))
	require.Contains(t, f.Why, "--candidate c")
	require.NotRegexp(t, "--candidate [ab]", f.Why)

	s.do(t, play, remedy(remedies[0]))
	leader, _, writes := play.World().writes(20 * time.Second)
	require.Equal(t, "c", leader)
	require.True(t, writes)
	require.Empty(t, play.World().Violations())
}

// The member with the most WAL is recommended first, even if it is not in the failsafe list and so cannot get votes.
func TestRemedyPrefersMostWALToVotes(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum failsafe=on; run 3s; snapshot c; write a 500; run 5s; stop b; run 15s; " +
		"write a 500; run 5s; kill a c; roll-back c; restart b c; run 40s"}
	w := s.begin(t).World()
	remedies := forecast.Remedies(w.store.snapshot(), w.statuses(), false)
	i := slices.IndexFunc(remedies, func(r forecast.Remedy) bool { return strings.Contains(r.Text, "--candidate") })
	require.GreaterOrEqual(t, i, 0, remedies)
	require.Regexp(t, "failsafe_mode=false.*--candidate b", remedies[i].Text)
}

// A failover refuses a member that is tagged nofailover, so no remedy may name one.
func TestRemedyAvoidsNoFailoverMember(t *testing.T) {
	for remedy, setup := range map[string]string{
		"--candidate b":             "cluster a b c failsafe=on; tag c nofailover=true; stop b; run 3s; write a 500; run 3s; kill a; restart b; run 20s",
		"remove the tag nofailover": "cluster a b c synchronous_mode=quorum; tag c nofailover=true; run 3s; kill a b; run 20s",
	} {
		w := situation{setup: setup}.begin(t).World()
		remedies := forecast.Remedies(w.store.snapshot(), w.statuses(), false)
		require.Contains(t, remedies[len(remedies)-1].Text, remedy)
	}
}

// A leader that recovers in place keeps the lease, whichever standby fails.
func TestWhatIfDuringCrashRecovery(t *testing.T) {
	s := situation{setup: "cluster a b c crash_failover_threshold=-1; write a 1400000000; run 4s; kill-postgres a; run 2s", lost: "b"}
	play := s.begin(t)
	w := play.World()
	f := forecastOf(t, w, []string{"b"})
	require.False(t, w.Node("a").Writable())
	require.Equal(t, "a", f.Leader, f.Why)
	require.Contains(t, f.Why, "writes resume when it has started")
	require.True(t, f.Interrupted)
	s.lose(t, play)
	leader, _, writes := w.writes(60 * time.Second)
	require.Equal(t, "a", leader)
	require.True(t, writes)
}

// atRandom generates a cluster, its history, and the members that fail.
func atRandom(seed uint64) (s situation) {
	r := rand.New(rand.NewPCG(seed, 1))
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	names := strings.Fields("a b c d e")[:1+r.IntN(5)]
	s.name = fmt.Sprint(seed)
	s.setup = "cluster " + strings.Join(names, " ") + pick("", " failsafe=on")
	kinds := []string{"tag %s nofailover=true", "tag %s failover_priority=3", "tag %s nosync=true", "kill %s",
		"switchover %s", "break %s", "kill-postgres %s", "wipe %s"}
	if r.IntN(2) == 0 {
		s.setup += pick(" synchronous_mode=on", " synchronous_mode=quorum",
			" synchronous_mode=quorum synchronous_node_count=2") + pick("", " synchronous_mode_strict=true")
	} else { // in sync mode a slow standby delays commits, and a full leader hands over once a standby is synchronous
		kinds = append(kinds, "fill-disk %s", "slow-wal %s 5s; write a 1000")
	}
	s.setup += "; run 10s"
	for range r.IntN(3) {
		s.setup += "; " + fmt.Sprintf(pick(kinds...), pick(names...)) + "; run " + pick("1s", "5s", "30s")
	}
	s.setup += "; run 40s"
	if s.lost = pick(names...); r.IntN(3) == 0 {
		if other := pick(names...); other != s.lost {
			s.lost += " " + other
		}
	}
	if r.IntN(4) == 0 {
		s.lost += " " + health.LostDCS
	}
	return s
}

// TestWhatIfAtRandom is like TestWhatIf for random clusters.
func TestWhatIfAtRandom(t *testing.T) {
	seeds := uint64(40)
	if os.Getenv("PROVE") == "full" {
		seeds = 500
	}
	for seed := range seeds {
		s := atRandom(seed)
		play := s.begin(t)
		w, lost := play.World(), strings.Fields(s.lost)
		if slices.ContainsFunc(lost, func(name string) bool {
			return name != health.LostDCS &&
				!w.Node(name).AgentRunning()
		}) {
			continue // it is already down
		}
		f := forecastOf(t, w, lost)
		limit := maxOutage(w, f)
		s.lose(t, play)
		leader, first, writes := w.writes(60 * time.Second)
		if leader != f.Leader || writes != f.Writes || first > limit {
			t.Errorf("seed %d: %s; lose %s\nforecast: %+v\nactual: leader %q, first write after %v, writes continue: %v\n%s",
				seed, s.setup, s.lost, f, leader, first, writes, w.Status())
		}
	}
}

// Under a heavy load, more than maximum_lag_on_failover is in transit whenever the members observe their positions. A
// standby that keeps up has that WAL a moment later.
func TestWhatIfUnderLoad(t *testing.T) {
	s := situation{setup: "cluster a b c synchronous_mode=quorum maximum_lag_on_failover=1048576; run 10s; " +
		"slow-wal b 50ms; slow-wal c 50ms", lost: "a"}
	play := s.begin(t)
	w := play.World()
	load := func(d time.Duration) {
		for until := w.now + d; w.now < until; w.Run(20 * time.Millisecond) {
			w.Node("a").Write(2 << 20)
		}
	}
	load(5 * time.Second)
	for range 7 {
		load(300 * time.Millisecond)
		f := forecastOf(t, w, []string{"a"})
		require.True(t, f.Writes, f.Why)
	}
	s.lose(t, play)
	_, _, writes := w.writes(30 * time.Second)
	require.True(t, writes)

	play = s.begin(t)
	w = play.World()
	load(5 * time.Second)
	s.do(t, play, "freeze-receiver b 60s; freeze-receiver c 60s")
	load(5 * time.Second)
	require.False(t, forecastOf(t, w, []string{"a"}).Writes, "standbys that receive nothing do lag")

	// Without an explicit limit, synchronous standbys may lag by any amount.
	s.setup = "cluster a b c synchronous_mode=quorum; run 10s; slow-wal b 3s; slow-wal c 3s"
	play = s.begin(t)
	w = play.World()
	load(5 * time.Second)
	for range 7 {
		load(300 * time.Millisecond)
		f := forecastOf(t, w, []string{"a"})
		require.True(t, f.Writes, f.Why)
	}
	for _, m := range requestOverview(t, w).MemberStates[1:] {
		require.True(t, m.Eligible, m.Eligibility)
	}
	s.lose(t, play)
	_, _, writes = w.writes(30 * time.Second)
	require.True(t, writes)
}
