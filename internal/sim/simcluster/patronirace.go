package simcluster

import (
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres/wal"
)

// race runs Patroni's leader race. A member acquires the key if no reachable member has more WAL.
func (p *patroni) race() {
	n, at, healthiest, votes, ahead := p.n, p.n.disk.tip.lsn, true, 0, false
	for name, s := range ask(p, p.addresses(), time.Second, 0, (*Node).peerStatus) {
		if s.WatchdogFailed || !s.HasPosition { // a member that cannot be the leader is ignored
			continue
		}
		more := max(s.Received, s.Replayed) > at
		wasSyncLeader := p.isSync() && strings.EqualFold(name, p.cl.Sync.Leader)
		if !s.InRecovery || more && !wasSyncLeader || p.cl.Failover.Candidate == name {
			healthiest = false
		}
		if ahead = ahead || more; !more && p.votes(name) {
			votes++
		}
	}
	if !healthiest || !p.elected(votes, ahead) || p.excluded() || p.session == nil || p.behindHistory() {
		p.logStatus("following a different leader because I am not the healthiest node")
		if n.pg.primary && p.session != nil {
			p.demote("")
		}
		return
	}
	p.wakePending = true
	txn := dcs.Txn{If: []dcs.Cond{{Key: lease.KeyLeader}},
		Then: []dcs.Op{dcs.PutSession(lease.KeyLeader, []byte(n.name), p.session.ID())}}
	if p.cl.Failover.Requested() {
		txn.Then = append(txn.Then, dcs.Put(cluster.KeyFailover, []byte("{}")))
	}
	if _, err := p.store.Commit(p.requestContext(), txn); err != nil {
		p.check(err)
		return
	}
	p.logStatus("acquired session lock as a leader")
	if n.pg.primary {
		p.w.openedPrimary(n)
	} else if !p.working && n.pg.state == pgRunning && !n.pg.promoting {
		p.work(p.promote)
	}
}

// addresses returns the members' API URLs by name.
func (p *patroni) addresses() map[string]string {
	urls := map[string]string{}
	for _, m := range p.cl.Members {
		if m.APIURL != "" {
			urls[m.Name] = m.APIURL
		}
	}
	return urls
}

// behindHistory reports whether this is a running primary and the history key has a later timeline. Such a member does
// not acquire the leader key.
func (p *patroni) behindHistory() bool {
	lines := p.cl.History.Lines
	return p.n.pg.primary && len(lines) > 0 && p.n.disk.tip.branch.tli < lines[len(lines)-1].Timeline+1
}

// accept handles POST /failsafe. It remembers the leader for the ttl, which is at least 20 s in Patroni.
func (p *patroni) accept(leader string) bool {
	if !p.cl.Config.FailsafeMode || p.n.pg.primary && p.n.pg.state == pgRunning {
		return false
	}
	p.accepted, p.until = leader, p.n.clock()+max(p.cl.Config.TTL, 20*time.Second)
	return true
}

// failsafeLeader returns the accepted leader, which applies while the DCS shows none.
func (p *patroni) failsafeLeader() string {
	if p.n.clock() < p.until {
		return p.accepted
	}
	return ""
}

// excluded reports whether the failsafe key omits this member, which then cannot win an election.
func (p *patroni) excluded() bool {
	m := p.cl.Failsafe.Members
	_, listed := m[p.n.name]
	return p.cl.Config.FailsafeMode && len(m) > 0 && !listed
}

// failsafeCheck reports whether all members in the failsafe key accept this one as the leader.
func (p *patroni) failsafeCheck() bool {
	members := p.cl.Failsafe.Members
	if _, listed := members[p.n.name]; !p.cl.Config.FailsafeMode || !listed {
		return false
	}
	responses := ask(p, members, 2*time.Second, p.w.opt.Net.LoseReply,
		func(to *Node) bool { return to.agent.accept(p.n.name) })
	for name := range members {
		if name != p.n.name && !responses[name] {
			return false
		}
	}
	p.logStatus("continue to run as a leader because failsafe mode is enabled and all members are accessible")
	return true
}

// failsafeKey returns the write of the failsafe key by a Patroni leader, which lists itself and every member with a
// URL.
func (p *patroni) failsafeKey() []dcs.Op {
	if !p.cl.Config.FailsafeMode {
		return nil
	}
	urls := p.addresses()
	urls[p.n.name] = p.n.apiURL()
	value := cluster.EncodeFailsafe(urls)
	if it, ok := p.snap.Item(cluster.KeyFailsafe); ok && string(it.Value) == string(value) {
		return nil
	}
	return []dcs.Op{dcs.Put(cluster.KeyFailsafe, value)}
}

// patroniDeadlocked reports whether every node runs Patroni and the members in the failsafe key defer to an unlisted
// member that has more WAL. Patroni stays in that state indefinitely, whoever wrote the key.
func (w *World) patroniDeadlocked() bool {
	var listed, others wal.LSN
	for _, n := range w.nodes {
		switch {
		case n.agent == nil || n.agent.patroni == nil:
			return false
		case n.pg.state != pgRunning || n.pg.primary || n.disk.tip == nil:
		case n.agent.patroni.excluded():
			others = max(others, n.disk.tip.lsn)
		default:
			listed = max(listed, n.disk.tip.lsn)
		}
	}
	return w.store.item(lease.KeyLeader).Version == dcs.Absent && listed > 0 && others > listed
}
