package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// measureLeaderLoss kills agent, guard and PostgreSQL of the leader at once.
func measureLeaderLoss(ctx context.Context, b *bench, name string, c *cluster) error {
	l := c.leader()
	next, err := b.measureFailover(ctx, name, c, l)
	if err != nil {
		return err
	}
	lost, err := c.writer.LostWrites(ctx)
	if err != nil {
		return err
	}
	b.results.add(name, "acknowledged writes lost", kindResult, "",
		float64(lost)).Note = "asynchronous replication: WAL that had not been sent"
	if next == l {
		return errors.New("the failed node is still the leader")
	}
	if err := l.Start(); err != nil {
		return err
	}
	_, err = c.awaitHealthy(ctx, time.Minute)
	return err
}

// measureFailover kills the leader and measures the time until another node accepts writes.
func (b *bench) measureFailover(ctx context.Context, name string, c *cluster, l *node) (*node, error) {
	began := time.Now()
	l.KillMachine()
	var next *node
	limit := time.Duration(4*c.timings.ttl)*time.Second + 30*time.Second
	err := await(ctx, limit, "another node is the leader", func() bool {
		next = c.leader()
		return next != nil && next != l
	})
	if err != nil {
		return nil, errors.Join(err, errors.New(c.describe()))
	}
	if err := c.writer.awaitWrites(ctx, time.Now(), 30*time.Second); err != nil {
		return nil, err
	}
	from, to := c.writer.LongestGap(began)
	events := c.logEvents(began)
	b.keepTrace(name, began, events, false)
	f := b.results.add(name, "write outage", kindResult, "s", to.Sub(from).Seconds())
	if c.contender.Name == thisBuild {
		f.medianAtMost(float64(c.timings.ttl) + 0.5)
		b.results.add(name, "write outage, maximum", kindResult, "s",
			to.Sub(from).Seconds()).allAtMost(float64(c.timings.ttl + max(c.timings.loopWait, 1)))
	}
	b.recordOverlap(name, c, began)
	b.results.addPhases(name, from,
		phaseEnd{"detect", firstReasonChange(events, next.Name, "follower")},
		phaseEnd{"wait for the lease, decide", firstEvent(events, next.Name, "acquired leader lease")},
		phaseEnd{"check the timeline", firstEvent(events, next.Name, "task started", "task=promote")},
		phaseEnd{"promote", next.probe.firstTimeInRole(began, rolePrimary)},
		phaseEnd{"first write", to})
	return next, nil
}

// baselineRewind times pg_rewind on a copy of a failed node's data directory. Fresh servers would be an unfair baseline,
// because pg_rewind copies all WAL that the new leader retains.
func (b *bench) baselineRewind(ctx context.Context, c *cluster, lost *node) (float64, error) {
	data := lost.DataDir + ".bare"
	if err := os.CopyFS(data, os.DirFS(lost.DataDir)); err != nil {
		return 0, err
	}
	if err := errors.Join(os.Chmod(data, 0o700), os.RemoveAll(filepath.Join(data, "standby.signal"))); err != nil {
		return 0, err
	}
	syscall.Sync() // keep the cost of the copy out of later fsyncs
	began := time.Now()
	err := c.rewind(ctx, data, c.leader())
	took := time.Since(began).Seconds()
	err = errors.Join(err, os.RemoveAll(data))
	syscall.Sync()
	return took, err
}

// measureRejoin measures the return of a failed leader. If diverged is set, it has acknowledged writes that no replica
// received.
func measureRejoin(diverged bool) func(context.Context, *bench, string, *cluster) error {
	return func(ctx context.Context, b *bench, name string, c *cluster) error {
		return b.measureRejoin(ctx, name, c, diverged)
	}
}

func (b *bench) measureRejoin(ctx context.Context, name string, c *cluster, diverged bool) error {
	l, limit := c.leader(), 1.0
	if err := setDivergence(ctx, l.DataDir, c.writer, diverged); err != nil {
		return err
	}
	if !diverged { // without a writer there is no outage to measure
		l.KillMachine()
		err := await(ctx, time.Duration(4*c.timings.ttl)*time.Second+30*time.Second, "another node is the leader",
			func() bool {
				n := c.leader()
				return n != nil && n != l
			})
		if err != nil {
			return errors.Join(err, errors.New(c.describe()))
		}
	} else if _, err := b.measureFailover(ctx, name+", failover", c, l); err != nil {
		return err
	}
	if err := await(ctx, 30*time.Second, "the other replica streams", func() bool {
		n := c.leader()
		for _, o := range c.otherNodes(l) {
			if n == nil || o != n && (o.probe.current().role != roleStreaming ||
				o.probe.current().timeline != n.probe.current().timeline) {
				return false
			}
		}
		return true
	}); err != nil {
		return err
	}
	rig.Sleep(ctx, 500*time.Millisecond) // wait for the post-promotion checkpoint
	if diverged {
		took, err := b.baselineRewind(ctx, c, l)
		if err != nil {
			return err
		}
		f := b.results.add(name, "bare pg_rewind", kindBaseline, "s", took)
		f.Note = "of a copy of the same data"
		limit = median(f.Values) + 0.6
	}
	if err := b.restartNode(ctx, name, c, l, "back to streaming", &limit); err != nil {
		return err
	}
	if f := b.results.find(name, "back to streaming"); f != nil {
		f.compareWith("bare")
	}
	return nil
}
