package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// Names of the figures that the targets use.
const (
	hotSetShare    = "hot set in the new primary's buffers"
	readsRecovered = "reads back to 90 %"
	warmingCost    = "read throughput lost"
)

const (
	// readWindow is the period over which the read throughput must reach 90 %, and thus the lowest possible result.
	readWindow = 500 * time.Millisecond
	// warmingPeriod is the interval between two rounds of continuous warming. A shorter sample could miss the round.
	warmingPeriod = time.Minute
)

// readers are two sessions that select random accounts on the primary as fast as they can, like pgbench -S.
type readers struct {
	count    atomic.Int64
	backends []int // PIDs of the first sessions
	cancel   context.CancelFunc
	done     sync.WaitGroup
}

// startReaders returns once every session has read the whole hot set, so that the throughput is steady.
func (c *cluster) startReaders(ctx context.Context) (*readers, error) {
	conns := make([]*pgx.Conn, 2)
	err := forEach([]int{0, 1}, func(i int) (err error) {
		if conns[i], err = c.dialPrimary(ctx); err == nil {
			_, err = conns[i].Exec(ctx, c.data.readEveryPage())
		}
		return err
	})
	r := &readers{}
	ctx, r.cancel = context.WithCancel(ctx)
	for _, conn := range conns {
		if conn != nil {
			r.backends = append(r.backends, int(conn.PgConn().PID()))
		}
		r.done.Go(func() { r.run(ctx, c, conn) })
	}
	if err != nil {
		r.stop()
		return nil, err
	}
	return r, nil
}

func (r *readers) run(ctx context.Context, c *cluster, conn *pgx.Conn) {
	for ctx.Err() == nil {
		var err error
		if conn == nil {
			conn, err = c.dialPrimary(ctx)
		}
		if err == nil {
			_, err = conn.Exec(ctx, "select abalance from pgbench_accounts where aid = $1",
				1+rand.IntN(c.data.scale*accountsPerScale))
		}
		if err == nil {
			r.count.Add(1)
			continue
		}
		if conn != nil {
			_ = conn.Close(ctx)
			conn = nil
		}
		rig.Sleep(ctx, probeInterval)
	}
	if conn != nil {
		_ = conn.Close(context.Background())
	}
}

func (r *readers) total() int { return int(r.count.Load()) }

func (r *readers) stop() {
	r.cancel()
	r.done.Wait()
}

// awaitRate returns the end of the first readWindow in which the readers reach the given rate per second.
func (r *readers) awaitRate(ctx context.Context, rate float64, within time.Duration) (time.Time, error) {
	type sample struct {
		at    time.Time
		count int
	}
	var window []sample
	err := await(ctx, within, fmt.Sprintf("reads reach %.0f per second", rate), func() bool {
		now := sample{time.Now(), r.total()}
		window = append(window, now)
		for len(window) > 1 && now.at.Sub(window[1].at) >= readWindow {
			window = window[1:]
		}
		length := now.at.Sub(window[0].at)
		return length >= readWindow && float64(now.count-window[0].count) >= rate*length.Seconds()
	})
	return time.Now(), err
}

// coolStandbys loads the hot set on the primary, and removes it from the standbys' shared_buffers and page cache. It
// returns the primary and the size of the hot set in pages.
func (r *repetition) coolStandbys(ctx context.Context) (primary *node, hotPages float64, err error) {
	if primary, err = r.awaitPrimary(ctx); err != nil {
		return nil, 0, err
	}
	// The first read may set hint bits. Their WAL would warm the standbys, so it must come first.
	if err := errors.Join(primary.exec(ctx, r.data.readEveryPage()), r.checkpoint(ctx, primary)); err != nil {
		return nil, 0, err
	}
	if hotPages, err = primary.queryNumber(ctx, countHotBuffers); err != nil {
		return nil, 0, err
	}
	for _, n := range r.otherNodes(primary) {
		pages, err := n.queryNumber(ctx, countHotBuffers)
		if err == nil && pages > hotPages/50 {
			err = errors.Join(r.manager.stopNode(ctx, n), r.awaitRole(ctx, n, roleDown), r.restore(ctx))
		}
		if err := errors.Join(err, n.evictFromPageCache()); err != nil {
			return nil, 0, err
		}
	}
	return primary, hotPages, r.awaitReplicationMode(ctx, primary)
}

// withColdStandbys calls measure while readers use the hot set on the primary, and the standbys have none of it.
func (r *repetition) withColdStandbys(ctx context.Context, measure func(primary *node, reads *readers, hotPages float64) error) error {
	primary, hotPages, err := r.coolStandbys(ctx)
	if err != nil {
		return err
	}
	reads, err := r.startReaders(ctx)
	if err != nil {
		return err
	}
	defer reads.stop()
	return measure(primary, reads, hotPages)
}

// measureWarmSwitchover measures how reads recover after a switchover to a standby that has served none.
func measureWarmSwitchover(ctx context.Context, r *repetition) error {
	return r.withColdStandbys(ctx, func(primary *node, reads *readers, hotPages float64) error {
		return r.measureReadRecovery(ctx, reads, hotPages, func() error {
			return r.switchover(ctx, primary, r.otherNodes(primary)[0])
		})
	})
}

// measureWarmFailover measures how reads recover after the primary's machine is lost. This build warms continuously.
func measureWarmFailover(ctx context.Context, r *repetition) error {
	return r.withColdStandbys(ctx, func(primary *node, reads *readers, hotPages float64) error {
		if r.who.Name == thisBuild {
			if err := r.warmContinuously(ctx, primary, hotPages); err != nil {
				return err
			}
		}
		if err := r.measureReadRecovery(ctx, reads, hotPages, func() error {
			return r.failPrimary(ctx, primary, false, primary.KillMachine)
		}); err != nil || r.who.Name != thisBuild {
			return err
		}
		return r.setPrewarm(ctx, "switchover")
	})
}

func (c *cluster) setPrewarm(ctx context.Context, mode string) error {
	return c.patch(ctx, fmt.Sprintf(`{"prewarm":%q}`, mode))
}

// warmContinuously enables continuous warming. It waits until both standbys have the hot set, or have loaded a part
// of it and then nothing for five seconds.
func (r *repetition) warmContinuously(ctx context.Context, primary *node, hotPages float64) error {
	if err := r.setPrewarm(ctx, "continuous"); err != nil {
		return err
	}
	began := time.Now()
	err := forEach(r.otherNodes(primary), func(n *node) error {
		most, grewAt := 0.0, began
		for ; time.Since(began) < 2*r.timeout(); rig.Sleep(ctx, time.Second) {
			pages, err := n.queryNumber(ctx, countHotBuffers)
			if pages > most {
				most, grewAt = pages, time.Now()
			}
			hasStopped := pages > hotPages/10 && time.Since(grewAt) > 5*time.Second
			if err != nil || pages >= 0.99*hotPages || hasStopped {
				return err
			}
		}
		return fmt.Errorf("%s has %.0f of %.0f hot pages after %v", n.Name, most, hotPages, 2*r.timeout())
	})
	if err == nil {
		r.recordDetail("until the standbys are warm", "s", time.Since(began).Seconds())
	}
	return err
}

// measureReadRecovery records the state of the new primary's cache after an action that replaces the primary.
func (r *repetition) measureReadRecovery(ctx context.Context, reads *readers, hotPages float64, action func() error) error {
	if err := r.startWriter(ctx, 0, loadWriteInterval); err != nil {
		return err
	}
	usual := measureRate(ctx, 4*readWindow, reads.total)
	r.recordDetail("reads before", "/s", usual)

	// A daemon may respond to a request long after the promotion, so the observation does not wait for the action.
	old := r.leader()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var observer sync.WaitGroup
	var promoted, recovered time.Time
	var pages float64
	var pagesErr, readsErr error
	observer.Go(func() {
		var next *node
		if readsErr = await(ctx, 2*r.timeout(), "another node is the primary", func() bool {
			next = r.leader()
			return next != nil && next != old
		}); readsErr != nil {
			return
		}
		promoted = next.probe.current().firstSeenAt
		observer.Go(func() { pages, pagesErr = next.queryNumber(ctx, countHotBuffers) })
		recovered, readsErr = reads.awaitRate(ctx, 0.9*usual, r.timeout())
	})
	_, err := r.measureOutage(ctx, action)
	if err != nil {
		cancel()
	}
	observer.Wait()
	if err := errors.Join(err, pagesErr, readsErr); err != nil {
		return err
	}
	reads.stop()
	r.record(hotSetShare, "%", 100*pages/hotPages)
	r.record(readsRecovered, "s", recovered.Sub(promoted).Seconds())
	return r.recordLostCommits(ctx)
}

// measureWarmingCost compares one period without warming with one period of continuous warming, once the standbys are
// warm. In this order, a round of warming is due when the second period begins.
func measureWarmingCost(ctx context.Context, r *repetition) error {
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	reads, err := r.startReaders(ctx)
	if err != nil {
		return err
	}
	defer reads.stop()
	hotPages, err := primary.queryNumber(ctx, countHotBuffers)
	if err != nil {
		return err
	}
	if err := r.warmContinuously(ctx, primary, hotPages); err != nil {
		return err
	}
	var rates, cpu [2]float64
	for i, mode := range []string{"off", "continuous"} {
		before := primary.cpuTimeExcept(reads.backends)
		if err := r.setPrewarm(ctx, mode); err != nil {
			return err
		}
		rates[i] = measureRate(ctx, warmingPeriod, reads.total)
		cpu[i] = (primary.cpuTimeExcept(reads.backends) - before).Seconds()
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	r.record(warmingCost, "%", 100*(1-rates[1]/rates[0]))
	r.record("additional CPU on the primary, of all cores", "%",
		100*(cpu[1]-cpu[0])/warmingPeriod.Seconds()/float64(runtime.NumCPU()))
	r.recordDetail("reads without warming", "/s", rates[0])
	return r.setPrewarm(ctx, "switchover")
}

// cpuTimeExcept returns the CPU time of a node's daemon and server, including exited backends, without the given PIDs.
func (n *node) cpuTimeExcept(excluded []int) (sum time.Duration) {
	for _, pid := range append(n.ServerPIDs(), n.PID()) {
		if u, err := rig.ProcessUsage(pid); err == nil && !slices.Contains(excluded, pid) {
			sum += u.CPU + u.ChildCPU
		}
	}
	return sum
}
