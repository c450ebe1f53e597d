package main

import (
	"context"
	"errors"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// withBaseline runs measure on a new, empty cluster of plain PostgreSQL under write load. The first node is the
// primary. startup is the time from initdb until both replicas were streaming.
func (b *bench) withBaseline(ctx context.Context, measure func(s script, startup time.Duration) (float64, error)) (float64, error) {
	c, err := b.newCluster(contender{Name: plain}, haTimings{}, dataSet{})
	if err != nil {
		return 0, err
	}
	defer c.close()
	s, began := script{c}, time.Now()
	c.startProbes()
	if err := errors.Join(s.initdb(ctx), s.startServer(c.nodes[0])); err != nil {
		return 0, err
	}
	if err := c.awaitRole(ctx, c.nodes[0], rolePrimary); err != nil {
		return 0, err
	}
	if err := forEach(c.nodes[1:], func(n *node) error { return s.startNode(ctx, n) }); err != nil {
		return 0, err
	}
	healthy, err := c.awaitHealthy(ctx, time.Minute)
	if err != nil {
		return 0, err
	}
	if err := c.startWriter(ctx, b.loadSessions, writeInterval); err != nil {
		return 0, err
	}
	return measure(s, healthy.Sub(began))
}

func baselineColdStart(ctx context.Context, b *bench) (float64, error) {
	return b.withBaseline(ctx, func(_ script, startup time.Duration) (float64, error) { return startup.Seconds(), nil })
}

// baselineOutage measures the write outage that an action causes.
func baselineOutage(action func(ctx context.Context, s script) error) func(context.Context, *bench) (float64, error) {
	return func(ctx context.Context, b *bench) (float64, error) {
		return b.withBaseline(ctx, func(s script, _ time.Duration) (float64, error) {
			began := time.Now()
			if err := action(ctx, s); err != nil {
				return 0, err
			}
			if err := s.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
				return 0, err
			}
			from, to := s.writer.LongestGap(began)
			return to.Sub(from).Seconds(), nil
		})
	}
}

// switchoverWithPgCtl performs a switchover with pg_ctl stop and pg_ctl promote, after a checkpoint.
func switchoverWithPgCtl(ctx context.Context, s script) error {
	if err := s.nodes[0].exec(ctx, "checkpoint"); err != nil {
		return err
	}
	return errors.Join(s.runPGProgram(ctx, "pg_ctl", "-D", s.nodes[0].DataDir, "stop", "-m", "fast"),
		s.runPGProgram(ctx, "pg_ctl", "-D", s.nodes[1].DataDir, "promote"))
}

// switchoverWithSignals is like switchoverWithPgCtl but sends signals, which avoids pg_ctl's 100 ms polling.
func switchoverWithSignals(ctx context.Context, s script) error {
	if err := s.nodes[0].exec(ctx, "checkpoint"); err != nil {
		return err
	}
	return errors.Join(s.stopNode(ctx, s.nodes[0]), s.promote(s.nodes[1]))
}

// crashRestart kills the postmaster and restarts it as soon as its children have exited.
func crashRestart(ctx context.Context, s script) error {
	s.nodes[0].Kill()
	return s.handleFailure(ctx, s.nodes[0], true)
}

// baselineRejoin measures how long a crashed primary takes to rejoin as a standby of the promoted server. If diverged is
// set, it needs pg_rewind.
func baselineRejoin(diverged bool) func(context.Context, *bench) (float64, error) {
	return func(ctx context.Context, b *bench) (float64, error) {
		return b.withBaseline(ctx, func(s script, _ time.Duration) (float64, error) {
			old, next := s.nodes[0], s.nodes[1]
			if err := setDivergence(ctx, old.DataDir, s.writer, diverged); err != nil {
				return 0, err
			}
			old.KillMachine()
			if err := errors.Join(s.promote(next), s.awaitRole(ctx, next, rolePrimary), next.exec(ctx, "checkpoint")); err != nil {
				return 0, err
			}
			began := time.Now()
			if diverged {
				if err := s.rewind(ctx, old.DataDir, next); err != nil {
					return 0, err
				}
			}
			if err := s.startNode(ctx, old); err != nil {
				return 0, err
			}
			err := s.awaitRole(ctx, old, roleStreaming)
			return old.probe.current().firstSeenAt.Sub(began).Seconds(), err
		})
	}
}

// setDivergence ensures that the primary has unreplicated writes if diverged is set, and none otherwise.
func setDivergence(ctx context.Context, data string, w *writer, diverged bool) error {
	if !diverged {
		w.Stop()
		rig.Sleep(ctx, 500*time.Millisecond) // let the last writes replicate
		return ctx.Err()
	}
	suspendWALSenders(data)
	since := time.Now()
	return w.awaitWrites(ctx, since, 5*time.Second)
}
