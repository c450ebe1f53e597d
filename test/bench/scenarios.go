package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// Timings to measure: pgregent's defaults, its fastest, and Patroni's defaults (for idle resource usage).
var (
	defaultTimings = haTimings{8, 2, 3}
	fastestTimings = haTimings{4, 1, 1}
	idleTimings    = haTimings{30, 10, 10}
)

// scenarios returns the scenarios of -empty in execution order.
func scenarios(o options) []scenario {
	all := []scenario{
		{name: "cold start", timings: defaultTimings, needsUnstartedCluster: true, runRepetition: measureColdStart,
			baselines: []baselineSteps{
				{"bare", "initdb, postgres, two concurrent pg_basebackup -c fast, postgres, until both stream",
					baselineColdStart}}},
		{name: "switchover", timings: defaultTimings, runRepetition: measureSwitchover, baselines: []baselineSteps{
			{"pg_ctl stop, promote", "", baselineOutage(switchoverWithPgCtl)},
			{"by signals", "", baselineOutage(switchoverWithSignals)}}},
		{name: "postmaster killed", timings: defaultTimings, runRepetition: measurePostmasterKill,
			baselines: []baselineSteps{
				{"bare crash restart", "", baselineOutage(crashRestart)}}},
		{name: "replica lost", timings: defaultTimings, runRepetition: measureReplicaLoss},
		{name: "synchronous", timings: defaultTimings, runRepetition: measureSynchronous},
		{name: "rolling restart", timings: defaultTimings, runRepetition: measureRollingRestart},
		{name: "node lost", timings: defaultTimings, runRepetition: measureLeaderLoss},
		{name: "rejoin", timings: defaultTimings, runRepetition: measureRejoin(false), baselines: []baselineSteps{
			{"bare", "a crashed primary started as a standby, until it streams", baselineRejoin(false)}}},
		{name: "rejoin diverged", timings: defaultTimings, runRepetition: measureRejoin(true), baselines: []baselineSteps{
			{"bare", "pg_rewind, start, until it streams; fresh servers", baselineRejoin(true)}}},
		{name: "node lost, fastest", timings: fastestTimings, runRepetition: measureLeaderLoss},
		{name: "idle", timings: idleTimings, runOnlyOnce: true, runRepetition: measureIdle},
		{name: "status page", timings: idleTimings, runOnlyOnce: true, needsUnstartedCluster: true,
			runRepetition: measureStatusPage},
		{name: "REST load", timings: idleTimings, runRepetition: measureRESTLoad},
	}
	if o.soak {
		all = append(all, scenario{name: "accelerated hour", timings: fastestTimings, runOnlyOnce: true,
			runRepetition: measureSoak})
	}
	if o.timings != (haTimings{}) { // the flags override all timings
		all = slices.DeleteFunc(all, func(s scenario) bool { return s.name == "node lost, fastest" })
	}
	return all
}

// measureColdStart measures from the start of three daemons with empty directories to one primary and two streaming
// replicas.
func measureColdStart(ctx context.Context, b *bench, name string, c *cluster) error {
	began := time.Now()
	took, err := c.start(ctx)
	if err != nil {
		return err
	}
	events := c.logEvents(began)
	b.keepTrace(name, began, events, false)
	b.results.add(name, "until healthy", kindResult, "s", took.Seconds()).medianAtMost(4).compareWith("bare")
	l := c.leader()
	if l == nil {
		return errors.New("the cluster has no leader")
	}
	cloned := func(n *node) time.Time { return firstEvent(events, n.Name, "cloned data directory") }
	copies := [2]time.Time{cloned(c.otherNodes(l)[0]), cloned(c.otherNodes(l)[1])}
	last := copies[0]
	if copies[1].After(last) {
		last = copies[1]
	}
	b.results.addPhases(name, began,
		phaseEnd{"until initdb begins", firstEvent(events, l.Name, "task started", "task=initdb")},
		phaseEnd{"initdb", firstEvent(events, l.Name, "initialized data directory")},
		phaseEnd{"acquire the lease", firstEvent(events, l.Name, "acquired leader lease")},
		phaseEnd{"start, primary", l.probe.firstTimeInRole(began, rolePrimary)},
		phaseEnd{"until a clone begins", firstEvent(events, "", "task started", "task=clone")},
		phaseEnd{"base backups", last},
		phaseEnd{"start, streaming", began.Add(took)})
	return nil
}

// measureSwitchover measures the write outage of a switchover requested through the REST API.
func measureSwitchover(ctx context.Context, b *bench, name string, c *cluster) error {
	old := c.leader()
	if old == nil {
		return errors.New("the cluster has no leader")
	}
	began := time.Now()
	code, body, err := old.Request(ctx, http.MethodPost, "/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
	if err != nil || code != http.StatusOK {
		return errors.Join(err, fmt.Errorf("POST /switchover: %d %s", code, body))
	}
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.LongestGap(began)
	healthy, err := c.awaitHealthy(ctx, time.Minute)
	if err != nil {
		return err
	}
	next := c.leader()
	if next == nil || next == old {
		return errors.New("the leader did not change")
	}
	lost, err := c.writer.LostWrites(ctx)
	if err != nil {
		return err
	}
	events := c.logEvents(began)
	b.keepTrace(name, began, events, healthy.Sub(from) > time.Second || to.Sub(from) > 400*time.Millisecond)
	b.results.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds()).medianAtMost(0.25).compareWith("pg_ctl stop, promote")
	b.results.add(name, "write outage, maximum", kindResult, "s", to.Sub(from).Seconds()).allAtMost(0.5)
	begun := firstEvent(events, old.Name, "prepare switchover")
	b.results.addPhases(name, from,
		phaseEnd{"stop", firstEvent(events, old.Name, "released leader lease")},
		phaseEnd{"acquire the lease", firstEvent(events, next.Name, "acquired leader lease")},
		phaseEnd{"catch up and decide", firstEvent(events, next.Name, "task started", "task=promote")},
		phaseEnd{"promote", next.probe.firstTimeInRole(began, rolePrimary)},
		phaseEnd{"first write", to})
	b.results.addPhases(name, began, phaseEnd{"(before) decide", begun}, phaseEnd{"(before) checkpoint", from})
	b.results.add(name, "replicas stream after the first write", kindResult, "s",
		max(healthy.Sub(to).Seconds(), 0)).allAtMost(1)
	b.results.add(name, "acknowledged writes lost", kindResult, "", float64(lost)).allAtMost(0)
	b.recordOverlap(name, c, began)
	return nil
}

// measurePostmasterKill kills the primary's postmaster and measures how fast the daemon restarts it in place.
func measurePostmasterKill(ctx context.Context, b *bench, name string, c *cluster) error {
	l := c.leader()
	pid := rig.PostmasterPID(l.DataDir)
	began := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill the postmaster: %w", err)
	}
	if err := await(ctx, time.Minute, "there is a primary again", func() bool {
		s := c.leader()
		return s != nil && s.probe.current().firstSeenAt.After(began)
	}); err != nil {
		return err
	}
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.LongestGap(began)
	lost, err := c.writer.LostWrites(ctx)
	if err != nil {
		return err
	}
	next := c.leader()
	if next == nil {
		return errors.New("the cluster has no leader")
	}
	events := c.logEvents(began)
	b.keepTrace(name, began, events, false)
	f := b.results.add(name, "write outage", kindResult, "s",
		to.Sub(from).Seconds()).medianAtMost(0.4).compareWith("bare crash restart")
	if next != l {
		f.Note = "failed over in at least one repetition"
	}
	b.results.addPhases(name, from,
		phaseEnd{"detect and decide", firstEvent(events, next.Name, "task started", "task=\"start primary\"")},
		phaseEnd{"start and recover", next.probe.firstTimeInRole(began, rolePrimary)},
		phaseEnd{"first write", to})
	b.results.add(name, "acknowledged writes lost", kindResult, "", float64(lost)).allAtMost(0)
	_, err = c.awaitHealthy(ctx, time.Minute)
	return err
}

// measureReplicaLoss kills a replica's machine, which must not interrupt writes, and then restarts it.
func measureReplicaLoss(ctx context.Context, b *bench, name string, c *cluster) error {
	r := c.otherNodes(c.leader())[0]
	began := time.Now()
	r.KillMachine()
	rig.Sleep(ctx, 3*time.Second) // the duration of the fault
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.LongestGap(began)
	b.results.add(name, "longest time between two writes", kindResult, "s", to.Sub(from).Seconds())
	return b.restartNode(ctx, name, c, r, "back to streaming", nil)
}

// restartNode restarts a failed node and measures the time until it streams. limit is the budget, or nil.
func (b *bench) restartNode(ctx context.Context, name string, c *cluster, n *node, what string, limit *float64) error {
	began := time.Now()
	if err := n.Start(); err != nil {
		return err
	}
	at, err := c.awaitHealthy(ctx, time.Minute)
	if err != nil {
		return err
	}
	events := c.logEvents(began)
	b.keepTrace(name, began, events, false)
	f := b.results.add(name, what, kindResult, "s", at.Sub(began).Seconds())
	if limit != nil {
		f.medianAtMost(*limit)
	}
	rewound := firstEvent(events, n.Name, "task started", "task=rewind")
	marks := []phaseEnd{{"until the first task begins", firstEvent(events, n.Name, "task started")}}
	if !rewound.IsZero() {
		ended := firstEvent(events, n.Name, "rewound data directory")
		if ended.IsZero() {
			ended = firstEvent(events, n.Name, "replaced data directory with a base backup")
		}
		marks = append(marks, phaseEnd{"before the rewind", rewound}, phaseEnd{"preserve WAL and rewind", ended})
	}
	marks = append(marks, phaseEnd{"until the start", firstEvent(events, n.Name, "task started", `task="start replica"`)},
		phaseEnd{"start, streaming", at})
	b.results.addPhases(name, began, marks...)
	b.results.add(name, "rewound", kindPhase, "", map[bool]float64{true: 1}[!rewound.IsZero()])
	if copied := firstEvent(events, n.Name, "task started", "task=clone"); !copied.IsZero() {
		f.Note = "reinitialized in at least one repetition"
	}
	return nil
}

// requestRestart requests a restart, retrying for a while if the daemon is busy.
func requestRestart(ctx context.Context, n *node) (code int, body []byte, err error) {
	err = await(ctx, 10*time.Second, "a restart is accepted", func() bool {
		var e error
		code, body, e = n.Request(ctx, http.MethodPost, "/restart", "{}")
		return e != nil || code != http.StatusServiceUnavailable
	})
	if code == http.StatusServiceUnavailable {
		return code, body, nil
	}
	return code, body, err
}

// measureRollingRestart restarts the replicas and then the leader through the REST API.
func measureRollingRestart(ctx context.Context, b *bench, name string, c *cluster) error {
	l := c.leader()
	began := time.Now()
	for _, n := range append(c.otherNodes(l), l) {
		code, body, err := requestRestart(ctx, n)
		if err != nil {
			return err
		}
		if code == http.StatusNotImplemented || code == http.StatusServiceUnavailable {
			return fmt.Errorf("%w: POST /restart answers %d %s", errNotAvailable, code, body)
		}
		if code != http.StatusOK {
			return fmt.Errorf("POST /restart of %s: %d %s", n.Name, code, body)
		}
		if _, err := c.awaitHealthy(ctx, time.Minute); err != nil {
			return err
		}
	}
	took := time.Since(began)
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.LongestGap(began)
	b.keepTrace(name, began, c.logEvents(began), false)
	b.results.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds())
	b.results.add(name, "all three", kindResult, "s", took.Seconds())
	return nil
}
