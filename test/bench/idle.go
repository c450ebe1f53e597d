package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// Names of the figures that the targets use.
const (
	idleCPU     = "CPU per minute, three daemons"
	idleQueries = "queries, three nodes"
	idleMemory  = "memory per daemon, PSS"
)

// measureIdleClusters observes one idle cluster per contender. The repetitions are consecutive periods of -idle.
func measureIdleClusters(ctx context.Context, p *production, s productionScenario, all []contender) {
	var ready []*cluster
	for _, who := range all {
		if c, err := p.startCluster(ctx, who, idleTimings, 0); err != nil {
			p.finish(ctx, p.newRepetition(s, who, 0, nil), err)
		} else {
			defer c.close()
			ready = append(ready, c)
		}
	}
	_ = forEach(ready, func(c *cluster) error {
		meter, err := c.startIdleMeter(ctx, s)
		defer meter.close()
		for i := range p.repetitionsOf(s, c.contender) {
			r := p.newRepetition(s, c.contender, i, c)
			if err == nil {
				err = meter.measure(ctx, r)
			}
			if p.finish(ctx, r, err); err != nil {
				break
			}
		}
		return nil
	})
}

// idleMeter reads the counters of an idle cluster.
type idleMeter struct {
	*cluster
	sessions []*pgx.Conn // one per node, kept open because a new backend costs more CPU than a minute of idling
}

// startIdleMeter stops the probes and waits until the cluster has settled. It returns a meter even with an error.
func (c *cluster) startIdleMeter(ctx context.Context, s productionScenario) (*idleMeter, error) {
	m := &idleMeter{cluster: c}
	if err := c.setReplicationMode(ctx, s); err != nil {
		return m, err
	}
	for _, n := range c.nodes {
		n.probe.stop()
		conn, err := pgx.Connect(ctx, n.probe.dsn)
		if err != nil {
			return m, err
		}
		m.sessions = append(m.sessions, conn)
	}
	_, err := m.read(ctx)
	lab.Sleep(ctx, 3*time.Duration(c.timings.loopWait)*time.Second/2)
	return m, err
}

func (m *idleMeter) close() {
	for _, conn := range m.sessions {
		_ = conn.Close(context.Background())
	}
}

// idleCounters holds the totals of three nodes.
type idleCounters struct {
	at                   time.Time
	daemons              lab.Usage // agents and guards
	queries, dcsRequests float64
}

func (m *idleMeter) read(ctx context.Context) (v idleCounters, err error) {
	var pids []int
	for _, n := range m.nodes {
		if n.PID() == 0 {
			return v, errors.New("the daemon of " + n.Name + " has exited")
		}
		pids = slices.Concat(pids, []int{n.PID()}, n.GuardPIDs())
	}
	v.at = time.Now()
	if v.daemons, err = totalUsage(pids); err != nil {
		return v, err
	}
	for _, conn := range m.sessions {
		var calls float64
		if err := conn.QueryRow(ctx, "select coalesce(sum(calls), 0) from pg_stat_statements "+
			"where query not like '%pg_stat_statements%'").Scan(&calls); err != nil {
			return v, err
		}
		v.queries += calls
	}
	v.dcsRequests, _, err = m.etcd.RequestCounts(ctx)
	return v, err
}

func (m *idleMeter) measure(ctx context.Context, r *repetition) error {
	x, err := m.read(ctx)
	if err != nil {
		return err
	}
	lab.Sleep(ctx, m.b.idleDuration) // the measurement period
	y, err := m.read(ctx)            // fails if the period was interrupted
	if err != nil {
		return err
	}
	took := y.at.Sub(x.at)
	cpu := y.daemons.CPU + y.daemons.ChildCPU - x.daemons.CPU - x.daemons.ChildCPU
	r.record(idleCPU, "s", cpu.Seconds()/took.Minutes())
	r.record(idleQueries, "/s", (y.queries-x.queries)/took.Seconds())
	r.record(idleMemory, "MB", mb(y.daemons.PSS)/float64(len(m.nodes)))
	r.recordDetail("memory per daemon, RSS", "MB", mb(y.daemons.RSS)/float64(len(m.nodes)))
	r.recordDetail("DCS requests", "/s", (y.dcsRequests-x.dcsRequests)/took.Seconds())
	return nil
}
