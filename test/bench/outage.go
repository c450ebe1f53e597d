package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// Names of figures that several scenarios or the targets use.
const (
	writeOutage  = "write outage"
	commitsLost  = "acknowledged commits lost"
	twoPrimaries = "two primaries at the same time"
	failedOver   = "failed over"
)

// productionLoadSessions is the number of background sessions that, with the measured session, commit about 1,000
// transactions per second.
const productionLoadSessions = 4

// startLoad starts the write load and records its rate.
func (r *repetition) startLoad(ctx context.Context) error {
	if err := r.startWriter(ctx, productionLoadSessions+r.b.loadSessions, writeInterval); err != nil {
		return err
	}
	r.recordDetail("write load", "/s", measureRate(ctx, time.Second/2, r.writer.acknowledged))
	return nil
}

// measureRate returns by how much a counter grows per second.
func measureRate(ctx context.Context, during time.Duration, counter func() int) float64 {
	before, began := counter(), time.Now()
	rig.Sleep(ctx, during)
	return float64(counter()-before) / time.Since(began).Seconds()
}

// measureOutage records the write outage that an action causes, and returns its end. The action returns once the
// outage has begun, or later. If it fails, the outage is recorded under another name, because a refused switchover
// must not count as a fast one.
func (r *repetition) measureOutage(ctx context.Context, action func() error) (end time.Time, err error) {
	began := time.Now()
	actionErr := action()
	if err := r.writer.awaitWrites(ctx, time.Now(), r.timeout()); err != nil {
		return end, errors.Join(actionErr, err, errors.New(r.describe()))
	}
	from, end := r.writer.LongestGap(began)
	name := writeOutage
	if actionErr != nil {
		name += " of a failed attempt"
	}
	r.record(name, "s", end.Sub(from).Seconds())
	r.recordDetail("until the outage begins", "s", max(from.Sub(began).Seconds(), 0))
	r.record(twoPrimaries, "s", r.dualPrimaryDuration(began).Seconds())
	return end, actionErr
}

// recordLostCommits stops the writer and looks up every acknowledged commit on the primary.
func (r *repetition) recordLostCommits(ctx context.Context) error {
	r.stopWriter()
	lost, err := r.writer.LostWrites(ctx)
	if err == nil {
		r.record(commitsLost, "", float64(lost))
	}
	return err
}

// failPrimary calls kill, and returns once the probe has seen the failure and the manager has been notified.
func (c *cluster) failPrimary(ctx context.Context, primary *node, inPlace bool, kill func()) error {
	before := primary.probe.current().firstSeenAt
	kill()
	primary.mayHaveDiverged = !inPlace
	if err := c.manager.handleFailure(ctx, primary, inPlace); err != nil {
		return err
	}
	return await(ctx, c.timeout(), "the primary fails", func() bool {
		return primary.probe.current().firstSeenAt.After(before)
	})
}

// switchover moves the primary to a standby and waits until that accepts writes.
func (c *cluster) switchover(ctx context.Context, from, to *node) error {
	if err := c.manager.switchover(ctx, from, to); err != nil {
		return err
	}
	return c.awaitRole(ctx, to, rolePrimary)
}

// measureCrash kills the primary's postmaster. walFactor is the WAL to replay, in multiples of the table's size.
func measureCrash(walFactor float64) func(context.Context, *repetition) error {
	return func(ctx context.Context, r *repetition) error {
		primary, err := r.primaryWithoutCrashLoop(ctx)
		if err != nil {
			return err
		}
		isIdle := walFactor == 0
		if isIdle {
			err = errors.Join(r.checkpoint(ctx, primary), r.startWriter(ctx, 0, writeInterval))
		} else {
			err = errors.Join(r.buildUpWAL(ctx, primary, walFactor), r.startLoad(ctx))
		}
		if err != nil {
			return err
		}
		pid := rig.PostmasterPID(primary.DataDir)
		if pid == 0 {
			return errors.New("the primary has no postmaster")
		}
		primary.crashTimes = append(primary.crashTimes, time.Now())
		if _, err := r.measureOutage(ctx, func() error {
			return r.failPrimary(ctx, primary, isIdle, func() { _ = syscall.Kill(pid, syscall.SIGKILL) })
		}); err != nil {
			return err
		}
		r.record(failedOver, "", map[bool]float64{true: 1}[r.leader() != primary])
		return r.recordLostCommits(ctx)
	}
}

// pgregent treats the sixth crash of a server within five minutes as a crash loop, and moves the primary.
const (
	maxCrashesPerNode = 5
	crashLoopWindow   = 5 * time.Minute
)

func (n *node) recentCrashes() int {
	n.crashTimes = slices.DeleteFunc(n.crashTimes, func(t time.Time) bool { return time.Since(t) > crashLoopWindow })
	return len(n.crashTimes)
}

// primaryWithoutCrashLoop returns the primary, after a switchover if another crash would count as a crash loop.
func (c *cluster) primaryWithoutCrashLoop(ctx context.Context) (*node, error) {
	primary, err := c.awaitPrimary(ctx)
	if err != nil || !c.hasDaemons() || primary.recentCrashes() < maxCrashesPerNode {
		return primary, err
	}
	next := slices.MinFunc(c.otherNodes(primary), func(a, b *node) int { return a.recentCrashes() - b.recentCrashes() })
	return next, c.movePrimary(ctx, primary, next)
}

// movePrimary performs a switchover that is not measured, and waits until the former primary streams.
func (c *cluster) movePrimary(ctx context.Context, from, to *node) error {
	if err := c.switchover(ctx, from, to); err != nil {
		return err
	}
	return errors.Join(c.restore(ctx), c.awaitReplicationMode(ctx, to))
}

// measureDirtySwitchover measures a switchover that begins with the whole table dirty.
func measureDirtySwitchover(ctx context.Context, r *repetition) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(r.buildUpWAL(ctx, primary, 1), r.startLoad(ctx)); err != nil {
		return err
	}
	_, err = r.measureOutage(ctx, func() error { return r.switchover(ctx, primary, r.otherNodes(primary)[0]) })
	return errors.Join(err, r.recordLostCommits(ctx))
}

// The stalled switchovers begin this far apart, so that their outages do not overlap. Their writers are slow, so that
// the waiting clusters do not disturb the one that switches over.
const (
	stallSpacing       = 3 * time.Second
	stallWriteInterval = 20 * time.Millisecond
)

// measureStalledSwitchovers runs every repetition on a cluster of its own.
func measureStalledSwitchovers(ctx context.Context, p *production, s productionScenario, all []contender) {
	var ready []*repetition
	for i := range max(p.repetitions, p.slowRepetitions) {
		for _, who := range all {
			if i < p.repetitionsOf(s, who) && ctx.Err() == nil {
				c, err := p.startCluster(ctx, who, defaultTimings, 0)
				if r := p.newRepetition(s, who, i, c); err != nil {
					p.finish(ctx, r, err)
				} else {
					ready = append(ready, r)
				}
			}
		}
	}
	errs := make([]error, len(ready))
	_ = forEach(ready, func(r *repetition) error {
		errs[slices.Index(ready, r)] = r.setReplicationMode(ctx, s)
		return nil
	})
	_ = forEach(ready, func(r *repetition) error {
		defer r.close()
		i := slices.Index(ready, r)
		if errs[i] == nil {
			rig.Sleep(ctx, time.Duration(i)*stallSpacing)
			errs[i] = measureStalledSwitchover(ctx, r)
		}
		p.finish(ctx, r, errs[i])
		return nil
	})
}

// measureStalledSwitchover requests a switchover while the primary's checkpointer is suspended for -stall.
func measureStalledSwitchover(ctx context.Context, r *repetition) error {
	ctx, cancel := context.WithTimeout(ctx, r.b.stallDuration+3*r.timeout())
	defer cancel()
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	if err := r.startWriter(ctx, 0, stallWriteInterval); err != nil {
		return err
	}
	checkpointers := processesOfType(primary.DataDir, "checkpointer")
	if len(checkpointers) != 1 {
		return fmt.Errorf("the primary has %d checkpointers", len(checkpointers))
	}
	if err := holdProcess(ctx, checkpointers[0], r.b.stallDuration); err != nil {
		return fmt.Errorf("suspend the checkpointer: %w", err)
	}
	deadline := time.Now().Add(r.b.stallDuration + 20*time.Second)
	next := r.otherNodes(primary)[0]
	_, err = r.measureOutage(ctx, func() error {
		if err := r.manager.switchover(ctx, primary, next); err != nil {
			return err
		}
		return await(ctx, time.Until(deadline), "the candidate is promoted", func() bool {
			return next.probe.current().role == rolePrimary
		})
	})
	return errors.Join(err, r.recordLostCommits(ctx))
}
