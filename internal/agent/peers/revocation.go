package peers

import (
	"context"
	"errors"
	"log/slog"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/leaseholder"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
)

// Revocation is a replica's part in replacing a leader before its lease expires (lease rule R15). It monitors the
// leader's machine and tracks which leader the replica has disconnected from.
type Revocation struct {
	host              sched.Host
	log               *slog.Logger
	inbox             *component.Inbox
	store             *dcsstate.Store
	config            *settings.Config
	postgres          *pgserver.Controller
	server            *pgserver.Server
	lease             *leaseholder.Holder
	peers             *Poller
	reportUnreachable func(bool) (changed bool) // publishes whether the leader's host is unreachable

	monitoring bool
	to         string        // the leader being monitored
	slowest    time.Duration // the longest recent response time
	byAgent    heartbeat
	byServer   heartbeat

	DisconnectedFrom lease.Stamp   // the record whose holder it no longer streams from
	at               time.Duration // streaming had stopped by this time
}

// NewRevocation returns a Revocation. It sends no heartbeats until Monitor runs.
func NewRevocation(env component.Env, store *dcsstate.Store, config *settings.Config, pg *pgserver.Controller,
	server *pgserver.Server, lease *leaseholder.Holder, peers *Poller, reportUnreachable func(bool) (changed bool)) *Revocation {
	return &Revocation{
		host:              env.Host,
		log:               env.Log,
		inbox:             env.Inbox,
		store:             store,
		config:            config,
		postgres:          pg,
		server:            server,
		lease:             lease,
		peers:             peers,
		reportUnreachable: reportUnreachable,
	}
}

// Heartbeat timing. A heartbeat costs the leader one status request.
const (
	heartbeatPollInterval = 200 * time.Millisecond // between two heartbeats
	tickInterval          = 50 * time.Millisecond  // between two checks while a response is overdue
	heartbeatTimeout      = time.Second
	// minUnreachableTime is the least time without a response after which the leader's machine counts as failed. It
	// tolerates stalls of a few hundred milliseconds. A slow machine gets slownessFactor times its recent response
	// time. If connections are refused, slowness is ruled out and minRefusedTime applies.
	minUnreachableTime = 600 * time.Millisecond
	slownessFactor     = 3
	minRefusedTime     = 300 * time.Millisecond
	// An agent that has not responded for agentGone is down or serves no REST API. Its PostgreSQL is then polled only
	// every serverPollInterval, because each poll costs it a process.
	agentGone          = 3 * time.Second
	serverPollInterval = time.Second
)

// errLeaderUnreachable is the error recorded for an unreachable leader, which is not polled because that would delay
// the failover.
var errLeaderUnreachable = errors.New("its host is unreachable")

// heartbeat tracks the leader's agent or its PostgreSQL: when the last request was sent, when the last answered one was
// sent, and whether the last connection was refused.
type heartbeat struct {
	sent, received time.Duration
	refused        bool
}

// Monitor sends heartbeats to the leader's machine while early revocation is possible. It polls the agent and, if that
// does not respond, PostgreSQL, which keeps running under the guard.
func (r *Revocation) Monitor(ctx context.Context) {
	for pause := heartbeatPollInterval; sched.Sleep(ctx, r.host, pause); {
		pause = heartbeatPollInterval
		leader, ok := r.store.Member(r.store.Leader.Name)
		if !r.monitoring || !ok || leader.Pgregent == "" {
			r.to = ""
			continue
		}
		now := r.host.Now()
		if r.to != leader.Name {
			r.to, r.slowest, r.byAgent, r.byServer = leader.Name, minUnreachableTime/2, heartbeat{received: now}, heartbeat{}
		}
		if now-r.byAgent.sent >= heartbeatPollInterval {
			r.ask(ctx, leader.Name, &r.byAgent, func(ctx context.Context) error {
				_, err := r.peers.Status(ctx, leader.APIURL)
				return err
			})
		}
		if now-r.byAgent.received < heartbeatPollInterval*3/2 {
			continue
		}
		if r.serverInterval() == heartbeatPollInterval {
			pause = tickInterval
		}
		if from, err := r.config.Source(leader.Name); err == nil && now-r.byServer.sent >= r.serverInterval() {
			r.ask(ctx, leader.Name, &r.byServer, func(ctx context.Context) error {
				_, err := r.postgres.Identify(ctx, from)
				return err
			})
		}
		r.publish()
	}
}

// ask sends one heartbeat in the background.
func (r *Revocation) ask(ctx context.Context, leader string, of *heartbeat, check func(context.Context) error) {
	sent := r.host.Now()
	of.sent = sent
	r.host.Go(func() {
		call, cancel := r.host.Within(ctx, heartbeatTimeout)
		defer cancel()
		err := check(call)
		of.refused = errors.Is(err, syscall.ECONNREFUSED)
		if r.to != leader || !isResponse(err) {
			return
		}
		of.received = max(of.received, sent)
		r.slowest = max(r.slowest*99/100, r.host.Now()-sent)
		r.publish()
	})
}

// isResponse reports whether err shows that the other side responded. A server that is out of connections still accepts
// commits, so that counts. One that is starting or shutting down (57P03) does not.
func isResponse(err error) bool {
	var sqlErr interface{ SQLState() string }
	return err == nil || errors.Is(err, api.ErrNoStatus) || errors.Is(err, postgres.ErrMajor) ||
		errors.As(err, &sqlErr) && sqlErr.SQLState() != "57P03"
}

// serverInterval returns the time between two polls of the leader's PostgreSQL.
func (r *Revocation) serverInterval() time.Duration {
	if r.host.Now()-r.byAgent.received > agentGone {
		return serverPollInterval
	}
	return heartbeatPollInterval
}

// publish updates the report as soon as the leader's reachability changes, because the other members wait for that.
func (r *Revocation) publish() {
	if r.reportUnreachable(r.unreachableFor() > 0) {
		r.inbox.Wake()
	}
}

// unreachableFor returns how long the leader's machine has been unreachable, or 0 if that is within the tolerance.
func (r *Revocation) unreachableFor() time.Duration {
	if r.to == "" || r.to != r.store.Leader.Name {
		return 0
	}
	limit := max(minUnreachableTime, slownessFactor*r.slowest, r.serverInterval()*5/2)
	if r.byAgent.refused && r.byServer.refused {
		limit = minRefusedTime
	}
	if d := r.host.Now() - max(r.byAgent.received, r.byServer.received); d > limit {
		return d
	}
	return 0
}

// Evaluate adds the inputs for early revocation to a view, and marks the lease as revoked if the policy allows it.
func (r *Revocation) Evaluate(v *policy.View, c policy.Config) {
	record, _, ok, _ := r.lease.Record()
	// A lease without a deadline is never taken over, and its holder may never renew it, so a replica could stay
	// disconnected forever.
	r.monitoring = ok && !record.Paused && policy.MonitorsLeader(*v, c) && r.commitsWait()
	if !r.monitoring {
		r.lease.Revoke(false)
		return
	}
	v.Lease.HolderUnreachableFor = r.unreachableFor()
	v.Server.Disconnected = r.DisconnectedFrom == record.Stamp() && r.server.Responding && r.server.SeenSince(r.at)
	for i := range v.Peers {
		p := &v.Peers[i]
		p.Disconnected = p.Reachable && r.peers.disconnectedFrom(p.Name) == record.Stamp()
	}
	revoked := policy.Revoked(*v, c)
	r.lease.Revoke(revoked)
	if revoked {
		v.Lease = r.lease.View(v.Now)
		v.Lease.HolderUnreachableFor = r.unreachableFor()
	}
}

// commitsWait reports whether synchronous_commit makes commits wait for standbys. If not, the leader acknowledges
// commits until its deadline even without any standby.
func (r *Revocation) commitsWait() bool {
	return cluster.WaitsForStandbys(r.config.Settings.For(cluster.RolePrimary).Parameters["synchronous_commit"])
}

// MarkDisconnected records that streaming has stopped. Observations from now on show the final end of the WAL.
func (r *Revocation) MarkDisconnected(stamp lease.Stamp) {
	r.DisconnectedFrom, r.at = stamp, r.host.Now()
	r.log.Info("stopped streaming from unreachable leader until it renews its lease", "lease_version", stamp.String())
}
