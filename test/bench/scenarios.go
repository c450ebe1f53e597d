package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// Timings to measure: pgregent's defaults, its fastest, and Patroni's defaults (for idle resource usage).
var (
	defaultTimes = times{8, 2, 3}
	fastestTimes = times{4, 1, 1}
	idleTimes    = times{30, 10, 10}
)

// scenarios returns all scenarios in execution order.
func scenarios(o options) []scenario {
	all := []scenario{
		{name: "cold start", times: defaultTimes, cold: true, rep: coldStart, bare: []baselineSteps{
			{"bare", "initdb, postgres, two concurrent pg_basebackup -c fast, postgres, until both stream",
				baselineColdStart}}},
		{name: "switchover", times: defaultTimes, rep: switchover, bare: []baselineSteps{
			{"pg_ctl stop, promote", "", baselineOutage(byPgCtl)}, {"by signals", "", baselineOutage(bySignals)}}},
		{name: "postmaster killed", times: defaultTimes, rep: postmasterKilled, bare: []baselineSteps{
			{"bare crash restart", "", baselineOutage(crashRestart)}}},
		{name: "replica lost", times: defaultTimes, rep: replicaLost},
		{name: "synchronous", times: defaultTimes, rep: synchronous},
		{name: "rolling restart", times: defaultTimes, rep: rollingRestart},
		{name: "node lost", times: defaultTimes, rep: nodeLost},
		{name: "rejoin", times: defaultTimes, rep: rejoin(false), bare: []baselineSteps{
			{"bare", "a crashed primary started as a standby, until it streams", baselineRejoin(false)}}},
		{name: "rejoin diverged", times: defaultTimes, rep: rejoin(true), bare: []baselineSteps{
			{"bare", "pg_rewind, start, until it streams; fresh servers", baselineRejoin(true)}}},
		{name: "node lost, fastest", times: fastestTimes, rep: nodeLost},
		{name: "idle", times: idleTimes, once: true, rep: idle},
		{name: "status page", times: idleTimes, once: true, cold: true, rep: statusPageOpen},
		{name: "REST load", times: idleTimes, rep: restLoad},
	}
	if o.soak {
		all = append(all, scenario{name: "accelerated hour", times: fastestTimes, once: true, rep: soak})
	}
	if o.times != (times{}) { // the flags override all timings
		all = slices.DeleteFunc(all, func(s scenario) bool { return s.name == "node lost, fastest" })
	}
	return all
}

// coldStart measures from the start of three daemons with empty directories to one primary and two streaming replicas.
func coldStart(ctx context.Context, b *bench, name string, c *cluster) error {
	began := time.Now()
	took, err := c.start(ctx)
	if err != nil {
		return err
	}
	events := c.events(began)
	b.trace(name, began, events, false)
	b.rec.add(name, "until healthy", kindResult, "s", took.Seconds()).medianAtMost(4).compareWith("bare")
	l := c.leader()
	if l == nil {
		return errors.New("the cluster has no leader")
	}
	cloned := func(n *node) time.Time { return firstEvent(events, n.Name, "cloned data directory") }
	copies := [2]time.Time{cloned(c.others(l)[0]), cloned(c.others(l)[1])}
	last := copies[0]
	if copies[1].After(last) {
		last = copies[1]
	}
	b.rec.phases(name, began,
		mark{"until initdb begins", firstEvent(events, l.Name, "task started", "task=initdb")},
		mark{"initdb", firstEvent(events, l.Name, "initialized data directory")},
		mark{"acquire the lease", firstEvent(events, l.Name, "acquired leader lease")},
		mark{"start, primary", l.probe.first(began, rolePrimary)},
		mark{"until a clone begins", firstEvent(events, "", "task started", "task=clone")},
		mark{"base backups", last},
		mark{"start, streaming", began.Add(took)})
	return nil
}

// switchover measures the write outage of a switchover requested through the REST API.
func switchover(ctx context.Context, b *bench, name string, c *cluster) error {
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
	from, to := c.writer.gap(began)
	healthy, err := c.awaitHealthy(ctx, time.Minute)
	if err != nil {
		return err
	}
	next := c.leader()
	if next == nil || next == old {
		return errors.New("the leader did not change")
	}
	lost, err := c.writer.Lost(ctx)
	if err != nil {
		return err
	}
	events := c.events(began)
	b.trace(name, began, events, healthy.Sub(from) > time.Second || to.Sub(from) > 400*time.Millisecond)
	b.rec.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds()).medianAtMost(0.25).compareWith("pg_ctl stop, promote")
	b.rec.add(name, "write outage, maximum", kindResult, "s", to.Sub(from).Seconds()).allAtMost(0.5)
	begun := firstEvent(events, old.Name, "task started", "task=demote")
	b.rec.phases(name, from,
		mark{"stop", firstEvent(events, old.Name, "released leader lease")},
		mark{"acquire the lease", firstEvent(events, next.Name, "acquired leader lease")},
		mark{"catch up and decide", firstEvent(events, next.Name, "task started", "task=promote")},
		mark{"promote", next.probe.first(began, rolePrimary)},
		mark{"first write", to})
	b.rec.phases(name, began, mark{"(before) decide", begun}, mark{"(before) checkpoint", from})
	b.rec.add(name, "replicas stream after the first write", kindResult, "s",
		max(healthy.Sub(to).Seconds(), 0)).allAtMost(1)
	b.rec.add(name, "acknowledged writes lost", kindResult, "", float64(lost)).allAtMost(0)
	b.recordOverlap(name, c, began)
	return nil
}

// postmasterKilled kills the primary's postmaster and measures how fast the daemon restarts it in place.
func postmasterKilled(ctx context.Context, b *bench, name string, c *cluster) error {
	l := c.leader()
	pid := lab.Postmaster(l.Data)
	began := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill the postmaster: %w", err)
	}
	if err := lab.Await(ctx, time.Minute, "there is a primary again", func() bool {
		s := c.leader()
		return s != nil && s.probe.current().at.After(began)
	}); err != nil {
		return err
	}
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.gap(began)
	lost, err := c.writer.Lost(ctx)
	if err != nil {
		return err
	}
	next := c.leader()
	if next == nil {
		return errors.New("the cluster has no leader")
	}
	events := c.events(began)
	b.trace(name, began, events, false)
	f := b.rec.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds()).medianAtMost(0.4).compareWith("bare crash restart")
	if next != l {
		f.Note = "failed over in at least one repetition"
	}
	b.rec.phases(name, from,
		mark{"detect and decide", firstEvent(events, next.Name, "task started", "task=\"start primary\"")},
		mark{"start and recover", next.probe.first(began, rolePrimary)},
		mark{"first write", to})
	b.rec.add(name, "acknowledged writes lost", kindResult, "", float64(lost)).allAtMost(0)
	_, err = c.awaitHealthy(ctx, time.Minute)
	return err
}

// replicaLost kills a replica's machine, which must not interrupt writes, and then restarts it.
func replicaLost(ctx context.Context, b *bench, name string, c *cluster) error {
	r := c.others(c.leader())[0]
	began := time.Now()
	r.Lose()
	lab.Sleep(ctx, 3*time.Second) // the duration of the fault
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return err
	}
	from, to := c.writer.gap(began)
	b.rec.add(name, "longest time between two writes", kindResult, "s", to.Sub(from).Seconds())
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
	events := c.events(began)
	b.trace(name, began, events, false)
	f := b.rec.add(name, what, kindResult, "s", at.Sub(began).Seconds())
	if limit != nil {
		f.medianAtMost(*limit)
	}
	rewound := firstEvent(events, n.Name, "task started", "task=rewind")
	marks := []mark{{"until the first task begins", firstEvent(events, n.Name, "task started")}}
	if !rewound.IsZero() {
		marks = append(marks, mark{"before the rewind", rewound},
			mark{"preserve WAL and rewind", firstEvent(events, n.Name, "rewound data directory")})
	}
	marks = append(marks, mark{"until the start", firstEvent(events, n.Name, "task started", `task="start replica"`)},
		mark{"start, streaming", at})
	b.rec.phases(name, began, marks...)
	b.rec.add(name, "rewound", kindPhase, "", map[bool]float64{true: 1}[!rewound.IsZero()])
	if copied := firstEvent(events, n.Name, "task started", "task=clone"); !copied.IsZero() {
		f.Note = "reinitialized in at least one repetition"
	}
	return nil
}

// restart requests a restart, retrying for a while if the daemon is busy.
func restart(ctx context.Context, n *node) (code int, body []byte, err error) {
	err = lab.Await(ctx, 10*time.Second, "a restart is accepted", func() bool {
		var e error
		code, body, e = n.Request(ctx, http.MethodPost, "/restart", "{}")
		return e != nil || code != http.StatusServiceUnavailable
	})
	if code == http.StatusServiceUnavailable {
		return code, body, nil
	}
	return code, body, err
}

// rollingRestart restarts the replicas and then the leader through the REST API.
func rollingRestart(ctx context.Context, b *bench, name string, c *cluster) error {
	l := c.leader()
	began := time.Now()
	for _, n := range append(c.others(l), l) {
		code, body, err := restart(ctx, n)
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
	from, to := c.writer.gap(began)
	b.trace(name, began, c.events(began), false)
	b.rec.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds())
	b.rec.add(name, "all three", kindResult, "s", took.Seconds())
	return nil
}
