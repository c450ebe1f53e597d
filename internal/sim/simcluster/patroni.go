package simcluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// patroni models the behavior of a Patroni member that other members can observe. It knows only the leader key, keeps
// it through its session, races for it when it is absent, and demotes when its loop notices that the key is lost. It
// has no fencing.
type patroni struct {
	*agent
	session     dcs.Session // nil if there is none
	snap        dcs.Snapshot
	cl          cluster.Cluster
	wakePending bool // an event has occurred since the last cycle
	working     bool // a long-running action is in progress
	lastStatus  string
	published   string
	sync        patroniSync

	// Failsafe mode: the leader that it has accepted, and until when it treats that member as the leader.
	accepted string
	until    time.Duration
}

func (a *agent) runPatroni() {
	p := &patroni{agent: a}
	p.cl.Config.Dynamic = a.w.defaults()
	a.patroni, a.n.patroniAt = p, a.w.now
	a.changed = func(bool) { a.host.Do(func() { p.wakePending = true }) }
	a.w.logf(a.n, "Patroni starts")
	a.host.Go(func() {
		due := noTimeout // the next regular cycle, if this one ran early
		for a.host.sleep(context.Background(), 0) == nil {
			p.wakePending = false
			p.cycle()
			p.publish()
			p.wakePending = p.wakePending || a.host.Now() >= due
			due = a.host.Now() + p.cl.Config.LoopWait
			if !a.host.Await(context.Background(), p.cl.Config.LoopWait, func() bool { return p.wakePending }) {
				due = noTimeout
			}
		}
	})
}

func (p *patroni) within(timeout time.Duration) context.Context {
	ctx, _ := p.host.Within(context.Background(), timeout)
	return ctx
}

// requestContext returns the context for one DCS request.
func (p *patroni) requestContext() context.Context { return p.within(p.cl.Config.RetryTimeout) }

func (p *patroni) logStatus(what string) {
	if what != p.lastStatus {
		p.lastStatus = what
		p.w.logf(p.n, "patroni: %s", what)
	}
}

// cycle runs one HA cycle. If the DCS is unreachable, a primary demotes and other members continue.
func (p *patroni) cycle() {
	snap, err := p.store.Read(p.requestContext())
	if err != nil {
		if p.n.pg.primary && p.n.pg.state == pgRunning && !p.failsafeCheck() {
			p.logStatus("demoting self because DCS is not accessible and I was a leader")
			p.demote("")
		}
		return
	}
	p.snap, p.cl = snap, p.n.w.decoder.Decode(snap)
	if p.session == nil {
		p.session, _ = p.store.OpenSession(p.requestContext(), p.cl.Config.TTL)
	}
	key, held := snap.Item(lease.KeyLeader)
	leader := string(key.Value)
	isHolder := held && leader == p.n.name && p.session != nil && key.Session == p.session.ID()
	switch {
	case p.working:
	case p.n.disk.data != postgres.DataReady:
		p.join(leader, held && !isHolder)
		return
	case isHolder:
		p.runAsLeader()
	case held:
		p.follow(leader)
	case p.failsafeLeader() != "":
		p.follow(p.failsafeLeader())
	case p.n.pg.state == pgStopped:
		p.work(func() { p.startServer(start{}) })
	default:
		p.race()
	}
	if isHolder && !p.renew() && p.n.pg.primary {
		p.logStatus("demoted self because failed to update leader lock")
		p.demote("")
	}
}

// renew renews the session and reports whether the DCS confirmed it.
func (p *patroni) renew() bool {
	err := p.session.Renew(p.requestContext())
	p.check(err)
	return err == nil
}

// check discards the session if err shows that it has expired.
func (p *patroni) check(err error) {
	if errors.Is(err, dcs.ErrSessionLost) {
		p.session = nil
	}
}

func (p *patroni) runAsLeader() {
	n, f := p.n, p.cl.Failover
	switch {
	case n.pg.state == pgStopped:
		if n.disk.wasPrimary {
			p.logStatus("starting primary after failure")
		}
		p.work(func() { p.startServer(start{primary: n.disk.wasPrimary}) })
	case n.pg.state == pgRunning && !n.pg.primary && !n.pg.promoting:
		p.logStatus("promoted self to leader by acquiring session lock")
		p.work(p.promote)
	case n.pg.primary && f.Requested() && f.Candidate != n.name && (f.Leader == "" || f.Leader == n.name):
		p.logStatus("switchover: demote")
		key, _ := p.snap.Item(lease.KeyLeader)
		p.work(func() {
			p.stopServer()
			_, _ = p.store.Commit(p.requestContext(), dcs.Txn{If: []dcs.Cond{{Key: lease.KeyLeader, Version: key.Version}},
				Then: []dcs.Op{dcs.Delete(lease.KeyLeader)}})
		})
	default:
		p.logStatus("no action. I am the leader with the lock")
		p.reconcileSync()
	}
}

// work starts a long-running action. The HA loop continues meanwhile.
func (p *patroni) work(do func()) {
	p.working = true
	p.host.resume(p.host.begin(func() {
		do()
		p.working, p.wakePending = false, true
	}))
}

func (p *patroni) startServer(s start) {
	_ = p.server(context.Background(), func(done func(error)) { p.n.pgStart(s, done) })
}

func (p *patroni) stopServer() {
	_ = p.server(context.Background(), func(done func(error)) { p.n.pgStop(func() { done(nil) }) })
}

func (p *patroni) promote() {
	if p.beforePromotion() {
		_ = p.server(context.Background(), func(done func(error)) { p.n.pgPromote(0, true, done) })
	}
}

// demote stops the primary and restarts it as a replica.
func (p *patroni) demote(upstream string) {
	if !p.working {
		p.work(func() {
			p.stopServer()
			p.startServer(start{upstream: upstream})
		})
	}
}

func (p *patroni) follow(leader string) {
	n := p.n
	switch {
	case leader == n.name:
		p.logStatus("waiting for the key under the own name to vanish")
	case n.pg.state == pgRunning && n.pg.primary:
		p.logStatus("demoting self because I do not have the lock and I was a leader")
		p.demote(leader)
	case n.pg.state == pgStopped:
		p.work(func() { p.startServer(start{upstream: leader}) })
	case n.pg.state == pgRunning && !n.pg.promoting:
		n.follow(leader)
		p.logStatus("following " + leader)
		if src := p.primary(leader); src != nil && !n.pg.streaming && !mayStream(n.disk.tip, src.disk.tip) {
			p.logStatus("running pg_rewind from " + leader)
			p.work(func() { p.replace(src) })
		}
	}
}

// primary returns the leader's node if it can be cloned, and nil otherwise.
func (p *patroni) primary(leader string) *Node {
	src := p.w.nodeOf(leader)
	if src == nil || src.pg.state != pgRunning || !src.pg.primary || !p.w.link(p.n, src) {
		return nil
	}
	return src
}

// join takes a base backup from the leader.
func (p *patroni) join(leader string, ok bool) {
	src := p.primary(leader)
	if !ok || src == nil {
		p.logStatus("waiting for leader to bootstrap")
		return
	}
	p.logStatus("trying to bootstrap from leader " + leader)
	p.work(func() { p.replace(src) })
}

// replace makes the data directory a copy of src and starts it as a replica.
func (p *patroni) replace(src *Node) {
	p.stopServer()
	c := controller{a: p.agent, n: p.n}
	if c.Clone(context.Background(), postgres.Source{Host: src.host}, nil) == nil {
		p.startServer(start{upstream: src.name})
	}
}

// publish renews the session and updates the member key.
func (p *patroni) publish() {
	if p.session == nil || !p.renew() {
		return
	}
	n := p.n
	value := string(n.memberValue())
	if value == p.published {
		return
	}
	ops := []dcs.Op{dcs.PutSession(cluster.MembersPrefix+n.name, []byte(value), p.session.ID())}
	if n.pg.state == pgRunning && n.pg.primary && p.cl.Leader.Name == n.name {
		ops = append(ops, p.failsafeKey()...)
		ops = append(ops, dcs.Put(cluster.KeyStatus,
			cluster.EncodeStatus(cluster.LeaderStatus{Optime: n.disk.tip.lsn})))
		if h := n.disk.tip.branch.history; len(h.Switches) > 0 && !sameHistory(p.cl.History.Lines, h) {
			ops = append(ops, dcs.Put(cluster.KeyHistory, n.historyValue(p.cl.History.Lines)))
		}
	}
	if _, err := p.store.Commit(p.requestContext(), dcs.Txn{Then: ops}); err == nil {
		p.published = value
	}
}

// ask sends a request to all other members concurrently, and returns the responses that arrive in time. members maps
// names to URLs.
func ask[T any](p *patroni, members map[string]string, timeout time.Duration, loss float64,
	request func(to *Node) T) map[string]T {
	left, responses := 0, map[string]T{}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if name == p.n.name {
			continue
		}
		left++
		var response T
		p.send(members[name], loss, func(to *Node) { response = request(to) }, func() {
			p.host.Do(func() { responses[name] = response })
		})
	}
	p.host.Await(context.Background(), timeout, func() bool { return len(responses) == left })
	return responses
}
