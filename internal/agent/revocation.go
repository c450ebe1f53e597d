package agent

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// revocation is this replica's part in replacing a leader before its lease has run out (lease rule R15): whether the
// leader's machine answers, and from which leader nothing is received any more.
type revocation struct {
	*base
	peers  *peers
	report *report

	monitoring bool
	to         string        // whom it listened to last
	slowest    time.Duration // how long an answer has taken of late
	byAgent    heartbeat
	byServer   heartbeat

	DisconnectedFrom lease.Stamp   // of the record from whose holder nothing is received
	at               time.Duration // since when, at the latest
}

// Limits of listening. A question costs the leader as much as a look at its status page.
const (
	heartbeatPollInterval = 200 * time.Millisecond // between two questions
	tickInterval          = 50 * time.Millisecond  // between two looks at the clock while one is not answered
	heartbeatTimeout      = time.Second            // for an answer
	// minUnreachableTime is how long a machine may answer nothing at least before it counts as lost: a pause of a few hundred
	// milliseconds is nothing. One that has needed longer of late is given slownessFactor times that. Where connections
	// are refused nothing is merely slow.
	minUnreachableTime = 600 * time.Millisecond
	slownessFactor     = 3
	minRefusedTime     = 300 * time.Millisecond
	// An agent that has answered nothing for agentGone is gone, or serves no REST API. Then the server there is asked,
	// which costs it a process each time: every serverPause.
	agentGone          = 3 * time.Second
	serverPollInterval = time.Second
)

// errLeaderUnreachable is why the leader is not asked for its position: that would cost the time that is to be saved.
var errLeaderUnreachable = errors.New("its machine answers nothing")

// heartbeat is what is known of somebody on the leader's machine: when a question was last sent, when one that was
// answered, and whether the last one was refused.
type heartbeat struct {
	sent, heard time.Duration
	refused     bool
}

// monitor asks the leader's machine again and again whether it is there, as long as that matters: its agent, and when
// that does not answer its PostgreSQL, which the guard there looks after.
func (r *revocation) monitor(ctx context.Context) {
	for pause := heartbeatPollInterval; r.sleep(ctx, pause); {
		pause = heartbeatPollInterval
		leader, ok := r.store.Member(r.store.Leader.Name)
		if !r.monitoring || !ok || leader.Pgregent == "" {
			r.to = ""
			continue
		}
		now := r.host.Now()
		if r.to != leader.Name {
			r.to, r.slowest, r.byAgent, r.byServer = leader.Name, minUnreachableTime/2, heartbeat{heard: now}, heartbeat{}
		}
		if now-r.byAgent.sent >= heartbeatPollInterval {
			r.ask(ctx, leader.Name, &r.byAgent, func(ctx context.Context) error {
				_, err := r.peers.Status(ctx, leader.APIURL)
				return err
			})
		}
		if now-r.byAgent.heard < heartbeatPollInterval*3/2 {
			continue
		}
		if r.serverInterval() == heartbeatPollInterval {
			pause = tickInterval
		}
		if from, err := r.config.source(leader.Name); err == nil && now-r.byServer.sent >= r.serverInterval() {
			r.ask(ctx, leader.Name, &r.byServer, func(ctx context.Context) error {
				_, err := r.postgres.Identify(ctx, from)
				return err
			})
		}
		r.publish()
	}
}

// ask asks somebody on the leader's machine.
func (r *revocation) ask(ctx context.Context, leader string, of *heartbeat, question func(context.Context) error) {
	sent := r.host.Now()
	of.sent = sent
	r.host.Go(func() {
		call, cancel := r.host.Within(ctx, heartbeatTimeout)
		defer cancel()
		err := question(call)
		of.refused = errors.Is(err, syscall.ECONNREFUSED)
		if r.to != leader || !isAnswer(err) {
			return
		}
		of.heard = max(of.heard, sent)
		r.slowest = max(r.slowest*99/100, r.host.Now()-sent)
		r.publish()
	})
}

// isAnswer reports whether somebody has answered, be it with an error: a server that turns this node away as it has
// no connection left takes commits all the same. One that is starting or shutting down (57P03) does not.
func isAnswer(err error) bool {
	var said interface{ SQLState() string }
	return err == nil || errors.Is(err, rest.ErrNoStatus) || errors.Is(err, postgres.ErrMajor) ||
		errors.As(err, &said) && said.SQLState() != "57P03"
}

// serverInterval is between two questions to the leader's server.
func (r *revocation) serverInterval() time.Duration {
	if r.host.Now()-r.byAgent.heard > agentGone {
		return serverPollInterval
	}
	return heartbeatPollInterval
}

// publish lets the others know at once whether this node hears from the leader's machine: they wait for that.
func (r *revocation) publish() {
	if silent := r.unreachableFor() > 0; silent != r.report.Load().MissesLeader {
		r.report.change(func(now *rest.Report) { now.MissesLeader = silent })
		r.post(func() {})
	}
}

// unreachableFor is for how long the leader's machine has answered nothing; 0: it has not been longer than it may need.
func (r *revocation) unreachableFor() time.Duration {
	if r.to == "" || r.to != r.store.Leader.Name {
		return 0
	}
	limit := max(minUnreachableTime, slownessFactor*r.slowest, r.serverInterval()*5/2)
	if r.byAgent.refused && r.byServer.refused {
		limit = minRefusedTime
	}
	if d := r.host.Now() - max(r.byAgent.heard, r.byServer.heard); d > limit {
		return d
	}
	return 0
}

// evaluate adds to a view what it needs to replace the leader at once, and tells the lease when nothing stands against it.
func (r *revocation) evaluate(v *policy.View, c policy.Config) {
	record, _, ok, _ := r.lease.Record()
	// Nobody takes over from a guard without a deadline, and nobody need be there to renew: the wait might never end.
	r.monitoring = ok && !record.Endless && policy.Listens(*v, c) && r.commitsWait()
	if !r.monitoring {
		r.lease.Revoke(false)
		return
	}
	v.Lease.HolderSilent = r.unreachableFor()
	v.Server.Barred = r.DisconnectedFrom == record.Stamp() && r.server.Answered && r.server.seenSince(r.at)
	for i := range v.Peers {
		p := &v.Peers[i]
		p.Barred = p.Answered && r.peers.barred(p.Name) == record.Stamp()
	}
	revoked := policy.Revoked(*v, c)
	r.lease.Revoke(revoked)
	if revoked {
		v.Lease = r.lease.leaseView(v.Now)
		v.Lease.HolderSilent = r.unreachableFor()
	}
}

// commitsWait reports whether the settings have commits wait for standbys. Where they do not, the leader acknowledges them
// until its deadline, whoever receives what.
func (r *revocation) commitsWait() bool {
	return cluster.WaitsForStandbys(r.config.Settings.For(cluster.RolePrimary).Parameters["synchronous_commit"])
}

// markDisconnected notes that nothing is received any more: what is seen of the server from now on is where its WAL ends.
func (r *revocation) markDisconnected(stamp lease.Stamp) {
	r.DisconnectedFrom, r.at = stamp, r.host.Now()
	r.log.Info("nothing is received from the leader any more until it has renewed its lease", "stamp", stamp.String())
}

// beginStopStreaming has this replica receive nothing from the holder of the lease while its record is as it is now.
//
// Safety: others act on this as soon as it is told. So it is on the disk first, where a restart of this agent finds it;
// then the configuration names no upstream; then what receives has ended; and only then it is read how far the WAL
// goes.
func (n *Node) beginStopStreaming(ctx context.Context) {
	record, _, _, _ := n.lease.Record()
	stamp, settings := record.Stamp(), n.postgres.settingsOf(postgres.RoleReplica,
		n.config.Settings.For(n.roleName(postgres.RoleReplica)))
	n.tasks.start(ctx, policy.TaskBar, record.Holder, func(ctx context.Context, _ *task) error {
		var err error
		n.host.Call(func() { err = n.failsafe.loadedVoter().bar(stamp) })
		if err != nil {
			return err
		}
		defer n.postgres.lock()()
		call, cancel := n.host.Within(ctx, 2*time.Second)
		defer cancel()
		if _, err := n.postgres.configure(call, settings, postgres.RoleReplica, postgres.Upstream{}); err != nil {
			return err
		}
		if err := n.postgres.StopReceiving(call); err != nil {
			return err
		}
		return n.inLoop(ctx, func() error {
			n.revocation.markDisconnected(stamp)
			n.counters["leader_alarms_total"]++
			return nil
		})
	})
}
