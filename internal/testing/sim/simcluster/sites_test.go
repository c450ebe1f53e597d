package simcluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/forecast"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// sitesAtRandom generates a cluster with sites and its history.
func sitesAtRandom(r *rand.Rand) situation {
	pick := func(all ...string) string { return all[r.IntN(len(all))] }
	names, sites := strings.Fields("a b c d e")[:2+r.IntN(4)], strings.Fields("east west north")[:2+r.IntN(2)]
	setup := "cluster"
	for _, name := range names {
		setup += " " + name + "@" + pick(sites...)
	}
	setup += pick("", " failsafe=on") + pick("", " early=on")
	if r.IntN(5) > 0 {
		setup += " synchronous_mode=" + pick("on", "quorum") + " synchronous_node_count=" + pick("1", "1", "2") +
			pick("", " synchronous_mode_strict=true") + " synchronous_cross_site=" + pick(crossSiteModes...)
	}
	setup += "; run 10s"
	for range r.IntN(3) {
		name := pick(names...)
		setup += "; " + pick("tag "+name+" nofailover=true", "tag "+name+" failover_priority=3", "tag "+name+" nosync=true",
			"kill "+name, "switchover a @"+pick(sites...), "set synchronous_cross_site="+pick(crossSiteModes...)) +
			"; run " + pick("1s", "5s", "30s")
	}
	return situation{setup: setup + "; run 40s"}
}

var crossSiteModes = strings.Fields("any local_only remote_only prefer_local prefer_remote balanced")

// TestLostSiteAtRandom loses or isolates a site of random clusters, and compares the result with the earlier forecast.
// Just before, the other sites stop receiving WAL, so that a commit that does not wait for them exists only in that site.
func TestLostSiteAtRandom(t *testing.T) {
	seeds := uint64(40)
	if os.Getenv("PROVE") == "full" {
		seeds = 500
	}
	outcomes := map[string]int{}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 2))
			s := sitesAtRandom(r)
			play := s.begin(t)
			w := play.World()
			running := slices.DeleteFunc(slices.Clone(w.nodes), func(n *Node) bool { return !n.AgentRunning() })
			if len(running) == 0 {
				return
			}
			_, _, commitsSucceed := w.writes(200 * time.Millisecond)
			w.Run(5 * time.Second)
			site, isolate := running[r.IntN(len(running))].site, r.IntN(2) == 0
			f, err := forecast.WhatIfSitesLost(w.store.snapshot(), w.statuses(), site)
			require.NoError(t, err)
			t.Logf("%s; lose %s (isolate: %v)\nforecast: %+v", s.setup, site, isolate, f)

			require.Equal(t, commitsSucceed && !f.CommitsSurvive, w.strandsCommit(site), w.Status())
			limit := maxOutage(w, f.Forecast)
			s.do(t, play, w.siteFault(site, isolate))
			leader, first, writes := w.writesAt(60*time.Second, func(n *Node) bool { return n.site != site })
			require.Empty(t, w.Violations())
			require.Equal(t, f.Leader, leader, w.Status())
			require.Equal(t, f.Writes, writes, w.Status())
			require.LessOrEqual(t, first, limit)
			require.Equal(t, f.Writes && f.CommitsSurvive, f.Advice() == "")
			outcomes[fmt.Sprintf("writes %v, commits survive %v", f.Writes, f.CommitsSurvive)]++
		})
	}
	t.Log(outcomes)
}

// statuses returns what an operator who reaches all running agents would see.
func (w *World) statuses() (all []api.PollResult) {
	for _, n := range w.nodes {
		if n.AgentRunning() {
			all = append(all, api.PollResult{Member: n.name, Status: n.peerStatus()})
		}
	}
	return all
}

// strandsCommit reports whether a primary in the site acknowledges a commit while no other site receives WAL.
func (w *World) strandsCommit(site string) bool {
	i := slices.IndexFunc(w.nodes, func(n *Node) bool { return n.site == site && n.Writable() })
	if i < 0 {
		return false
	}
	for _, n := range w.nodes {
		if n.site != site {
			n.FreezeReceiver(60 * time.Millisecond)
		}
	}
	w.nodes[i].Write(100)
	w.Run(50 * time.Millisecond)
	return len(w.nodes[i].pg.waitingCommits) == 0
}

// siteFault returns the commands that kill the members of a site, or cut them off from the DCS and the other sites.
func (w *World) siteFault(site string, isolate bool) string {
	outside := ""
	for _, n := range w.nodes {
		if n.site != site {
			outside += " " + n.host
		}
	}
	var commands []string
	for _, n := range w.nodes {
		switch {
		case n.site != site:
		case isolate:
			commands = append(commands, "cut "+n.host+" dcs"+outside)
		default:
			commands = append(commands, "kill "+n.host)
		}
	}
	return strings.Join(commands, "; ")
}

// TestLeaderMoves checks where the leader ends up under the rules for sites and failover: manual.
func TestLeaderMoves(t *testing.T) {
	const (
		cluster = "cluster a@east b@west c@east d@north"
		manual  = cluster + " failover=manual"
		quorum  = " synchronous_mode=quorum early=on"
	)
	const flapped = "cluster a@east d@north preferred_site=north preferred_site_delay=25; run 60s; kill d; run 40s; restart d"
	for _, c := range []struct{ name, commands, leader string }{
		{"the last leader's site wins a tie", cluster + "; tag b failover_priority=5; run 3s; kill a", "c"},
		{"more WAL wins", cluster + "; slow-wal c 10s; write a; run 1s; kill a", "b"},
		{"a switchover stays in the site", cluster + "; switchover a", "c"},
		{"a switchover to a site", cluster + "; switchover a @north", "d"},
		{"a scheduled switchover to a site", cluster + "; schedule 10s a @north", "d"},
		{"a scheduled switchover does not affect a failover", cluster + "; schedule 1h a @north; kill a", "c"},
		{"a site without a candidate", cluster + "; tag d nofailover=true; run 3s; switchover a @north", "a"},

		{"the preferred site takes over", cluster + "; set preferred_site=north preferred_site_delay=20", "d"},
		{"not before the delay", cluster + "; set preferred_site=north", "a"},
		{"a fault restarts the delay", cluster + "; set preferred_site=north; run 40s; kill-postgres d", "a"},
		{"not while paused", cluster + "; pause on; set preferred_site=north preferred_site_delay=5", "a"},
		{"after the site returns", cluster + quorum + " synchronous_cross_site=remote_only preferred_site=east " +
			"preferred_site_delay=10; run 10s; kill a c; run 20s; restart a", "a"},
		{"a site that flaps waits longer", flapped, "a"},
		{"a site that flaps still takes over", flapped + "; run 40s", "d"},

		{"a failed link, with a local standby to fall back to", "cluster a@east b@east c@west early=on synchronous_mode=on " +
			"synchronous_cross_site=prefer_remote; run 10s; cut c a b", "a"},

		{"manual: no failover", manual + "; kill a", ""},
		{"manual: no early failover", manual + quorum + "; run 10s; kill a", ""},
		{"manual: the primary is still fenced", manual + "; cut a", ""},
		{"manual: the leader resumes", manual + "; cut a; run 30s; heal", "a"},
		{"manual: the leader reboots", manual + "; kill a; run 30s; restart a", "a"},
		{"manual: the agent stops", manual + "; stop a", ""},
		{"manual: the agent returns", manual + "; stop a; run 30s; restart a", "a"},
		{"manual: a full disk", manual + "; fill-disk a", "a"},
		{"manual: a failover", manual + "; kill a; run 20s; failover d", "d"},
		{"manual: the old leader returns", manual + "; kill a; run 20s; failover d; run 20s; kill d; restart a", ""},
		{"manual: after a Patroni leader", "cluster a p:patroni failover=manual; switchover a p; run 60s; kill p; run 30s", ""},
		{"manual: a Patroni leader without a lease record", "cluster a p:patroni failover=manual; switchover a p; run 60s; " +
			"kill a; delete lease; join d; run 30s; kill p; run 30s", ""},
		{"manual: a switchover is due after the leader has failed", manual + "; schedule 20s a b; kill a", ""},
		{"manual: a switchover is due after a Patroni leader has failed", "cluster a p:patroni failover=manual; " +
			"switchover a p; run 60s; schedule 20s p a; kill p; run 30s", ""},
		{"manual: a switchover is due after the leader's agent has stopped", manual + "; schedule 30s a b; cut b a c d; " +
			"write a; run 1s; stop a", ""},
		{"manual: a switchover from a Patroni leader", "cluster a p:patroni failover=manual; switchover a p; run 60s; " +
			"kill a; delete lease; restart a; run 30s; switchover p a", "a"},
		{"manual: a switchover to a member", manual + "; switchover a b", "b"},
		{"manual: a switchover", manual + "; switchover a", "c"},
		{"manual: back to automatic", manual + "; kill a; run 20s; set failover=automatic", "c"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := situation{setup: c.commands + "; run 40s"}.begin(t).World()
			leader, _, _ := w.writes(time.Second)
			require.Equal(t, c.leader, leader, w.Status())
			require.Empty(t, w.Violations())
		})
	}
}

// TestEarlyFailoverAcrossSites checks that the members lost with the leader do not delay its replacement, and that a
// failed link between two standby sites causes none.
func TestEarlyFailoverAcrossSites(t *testing.T) {
	const settings = " failsafe=on early=on synchronous_mode=quorum synchronous_mode_strict=true " +
		"synchronous_cross_site=remote_only; run 10s; "
	const five = "cluster a@east b@east c@west d@west e@north" + settings

	w := situation{setup: five + "cut a dcs c d e; cut b dcs c d e"}.begin(t).World()
	leader, first, _ := w.writes(20 * time.Second)
	require.Equal(t, "c", leader)
	require.Less(t, first, 2*time.Second)
	require.Empty(t, w.Violations())

	w = situation{setup: "cluster a@east b@east c@west" + settings + "cut a; cut b; run 3s"}.begin(t).World()
	require.True(t, w.Node("c").Writable(), "the only member outside the lost site is not promoted:\n%s", w.Status())

	w = situation{setup: five + "slow-dcs c 300ms; slow-dcs d 300ms; slow-dcs e 300ms; run 5s; cut a; cut b; run 5500ms"}.begin(t).World()
	require.True(t, w.Node("c").Writable(), "a distant DCS prevents the early failover:\n%s", w.Status())

	w = situation{setup: five + "cut e c d"}.begin(t).World()
	leader, first, writes := w.writes(60 * time.Second)
	require.Equal(t, "a", leader)
	require.True(t, writes)
	require.Less(t, first, 100*time.Millisecond)
}

// A rolling restart does not wait for standbys that the mode leaves out to become synchronous.
func TestRollingRestartAcrossSites(t *testing.T) {
	for _, mode := range crossSiteModes {
		t.Run(mode, func(t *testing.T) {
			w := situation{setup: "cluster a@east b@east c@west d@west synchronous_mode=quorum synchronous_cross_site=" + mode +
				"; run 10s; rolling-restart a allow-degraded; run 60s"}.begin(t).World()
			require.False(t, w.RollingRestart().Active(), "%+v", w.RollingRestart())
			leader, _, writes := w.writes(time.Second)
			require.True(t, writes, w.Status())
			require.NotEqual(t, "a", leader, "the final switchover did not happen")
			require.Empty(t, w.Violations())
		})
	}
}

// A standby whose agent is gone keeps streaming, and must not be taken for one in another site.
func TestLocalStandbyWithoutKey(t *testing.T) {
	w := situation{setup: "cluster a@east b@west c@west early=on synchronous_mode=quorum synchronous_mode_strict=true " +
		"synchronous_cross_site=remote_only; run 10s; kill a; run 20s; kill-agent c; run 30s"}.begin(t).World()
	leader, _, writes := w.writes(5 * time.Second)
	require.Equal(t, "b", leader)
	require.True(t, w.Node("c").pg.streaming)
	require.False(t, writes, w.Status())
}

func TestLeaderAloneInSiteSuggestsAnotherMode(t *testing.T) {
	w := situation{setup: "cluster a@east b@west synchronous_mode=quorum synchronous_mode_strict=true " +
		"synchronous_cross_site=local_only; run 40s"}.begin(t).World()
	require.Contains(t, fmt.Sprint(w.Node("a").peerStatus().Pgregent.Problems), "prefer_local")
}
