package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/api"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// peers polls the other members and holds their latest responses.
type peers struct {
	*base
	Peers
	lastProbe probeResult
	Remote    cluster.RemoteStatus // status of the cluster that a standby cluster follows
	answers   map[string]answer
	asking    bool
	asked     time.Duration // time of the last poll
	hasAsked  bool          // asked is valid; zero is a valid time
	// askingUnreachable is set while previously unreachable members are polled separately.
	askingUnreachable bool
	probing           probeID // the probe in progress; zero if there is none

	nameFree bool // CheckName has already run
}

// answer is a member's latest response.
type answer struct {
	sent   time.Duration
	status api.Status
	err    error
}

// probeError returns the error of the last timeline probe if it was sent to member, and nil otherwise.
func (p *peers) probeError(member string) error {
	if p.lastProbe.member != member {
		return nil
	}
	return p.lastProbe.err
}

// forget discards all responses. Those from before a leader change or a failover request must not affect the decision.
func (p *peers) forget() {
	p.hasAsked = false
	clear(p.answers)
}

// askPeers polls all other members concurrently, except the unreachable leader named by silent, and wakes the loop when
// all have responded or timed out. The timeout is short, so that a dead host does not prolong an election. While the
// leader is unreachable even that is too long, so members that failed last time are polled separately.
func (p *peers) askPeers(ctx context.Context, silent string) {
	pause := minPollInterval
	if silent != "" {
		pause = tickInterval
	}
	if p.asking || (p.hasAsked && p.host.Now()-p.asked < pause) {
		return
	}
	p.asked = p.host.Now()
	p.hasAsked = true
	var members, unreachable []cluster.Member
	for _, m := range p.store.Known(p.config.FailsafeMode) {
		switch {
		case m.Name == p.cfg.Name:
		case m.Name == silent: // Its heartbeat has just failed, so do not wait for it.
			p.answers[m.Name] = answer{sent: p.asked, err: errLeaderUnreachable}
		case m.APIURL == "":
		case silent != "" && p.answers[m.Name].err != nil:
			unreachable = append(unreachable, m)
		default:
			members = append(members, m)
		}
	}
	p.askRound(ctx, members, &p.asking)
	if len(unreachable) > 0 && !p.askingUnreachable {
		p.askRound(ctx, unreachable, &p.askingUnreachable)
	}
}

// askRound polls members in the background. *asking is true until the results are applied.
func (p *peers) askRound(ctx context.Context, members []cluster.Member, asking *bool) {
	*asking = true
	sent := p.host.Now()
	p.host.Go(func() {
		got := p.ask(ctx, members)
		p.post(func() {
			*asking = false
			for _, a := range got {
				p.answers[a.Member] = answer{sent: sent, status: a.Status, err: a.Err}
				if g := a.Status.Pgregent; a.Err == nil && g != nil && g.LeaseLeft > 0 { // It is the leader.
					p.lease.ReportStamp(lease.Stamp{Epoch: g.Epoch}, p.host.Now())
				}
			}
		})
	})
}

// Ask fetches the status of the members concurrently, with a timeout of under a second. The results are in the order of
// members.
func (n *Node) Ask(ctx context.Context, members []cluster.Member) (got []api.PollResult) {
	n.host.Do(func() { got = n.peers.ask(ctx, members) })
	return got
}

func (p *peers) ask(ctx context.Context, members []cluster.Member) []api.PollResult {
	got, left := make([]api.PollResult, len(members)), len(members)
	for i, m := range members {
		p.host.Go(func() {
			call, cancel := p.host.Within(ctx, peerTimeout)
			defer cancel()
			s, err := p.Status(call, m.APIURL)
			if err == nil {
				err = p.checkIdentity(m, s)
			}
			got[i] = api.PollResult{Member: m.Name, Status: s, Err: err}
			left--
		})
	}
	p.host.Await(context.WithoutCancel(ctx), sched.NoTimeout, func() bool { return left == 0 })
	return got
}

// checkIdentity returns an error if the status does not come from member m of this cluster. Some Patroni versions do
// not report their name and scope.
func (p *peers) checkIdentity(m cluster.Member, s api.Status) error {
	switch {
	case s.Name != "" && s.Name != m.Name:
		return fmt.Errorf("the response came from member %q of cluster %q", s.Name, s.Scope)
	case s.Scope != "" && s.Scope != p.cfg.Scope:
		return fmt.Errorf("%s has scope %q, but %s has scope %q: members that share a DCS prefix must have the same scope",
			m.Name, s.Scope, p.cfg.Name, p.cfg.Scope)
	}
	return nil
}

// barred returns the stamp of the lease record from whose holder a member reports to be disconnected.
func (p *peers) barred(member string) lease.Stamp {
	if g := p.answers[member].status.Pgregent; g != nil {
		return g.DisconnectedFrom
	}
	return lease.Stamp{}
}

func (p *peers) peersView(now time.Duration) []policy.Peer {
	var peers []policy.Peer
	for _, m := range p.store.Known(p.config.FailsafeMode) {
		if m.Name == p.cfg.Name {
			continue
		}
		one := policy.Peer{Name: m.Name, Tags: m.Tags, Patroni: m.Pgregent == "", VoterStateLost: m.NoVote,
			Connected: p.server.connected(m.Name)}
		if m.APIURL == "" {
			one.Polled = true // It cannot be polled, so the election does not wait for it.
		} else if a, ok := p.answers[m.Name]; ok {
			connected := one.Connected
			one = api.PollResult{Member: m.Name, Status: a.status, Err: a.err}.Peer(m)
			one.Age, one.Connected = now-a.sent, connected
		}
		peers = append(peers, one)
	}
	return peers
}

// probeResult is what a member reported about its WAL over the replication protocol.
type probeResult struct {
	member string
	sent   time.Duration
	limit  time.Duration // the timeout used
	got    postgres.TimelineInfo
	err    error
	asked  bool
	// compared reports whether the member's timeline was compared with the local one.
	compared bool
	// shares is the ID of the promotion behind the timeline if both are the same, and otherwise empty.
	shares string
	// ahead is policy.Line.Ahead.
	ahead bool
}

// probeID identifies a probe.
type probeID struct {
	member string
	sent   time.Duration
}

// probe asks a member for its timeline history and WAL position over the replication protocol. Probes are rate-limited,
// unless the lease was written since the last one, which may signal that the member now accepts writes. If made is not
// zero, the probe also checks whether the local WAL includes that promotion. end is the known end of the local WAL
// before the probe is sent.
func (p *peers) probe(ctx context.Context, member string, made cluster.Promotion, end wal.Position) {
	recent := p.lastProbe.asked && p.lastProbe.member == member && p.host.Now()-p.lastProbe.sent < minPollInterval
	if p.probing.member == member || recent && p.lastProbe.sent >= p.store.LeaseAt {
		return
	}
	from, err := p.config.source(member)
	switch {
	case err == nil && member == cluster.RemotePrimary:
		from.Host = p.config.Remote.Host // all of its hosts
	case member == cluster.RemotePrimary && p.server.upstream() == "?": // It was just removed from the configuration.
		from = postgres.Source{Name: member, Host: p.server.FollowsHost, Port: p.server.FollowsPort}
	case err != nil:
		return
	}
	from.Compare = made.ID != "" && made.Member() == member
	limit := probeTimeout
	if p.lastProbe.member == member && errors.Is(p.lastProbe.err, context.DeadlineExceeded) {
		// A new leader is flooded with connections, and a retry queues again.
		limit = min(2*p.lastProbe.limit, 8*probeTimeout)
	}
	sent := p.host.Now()
	asked := probeID{member, sent}
	p.probing = asked
	p.host.Go(func() {
		call, cancel := p.host.Within(ctx, limit)
		defer cancel()
		got, err := p.postgres.Identify(call, from)
		p.post(func() {
			if p.probing != asked { // The leader has changed.
				return
			}
			p.probing = probeID{}
			p.lastProbe = probeResult{member: member, sent: sent, limit: limit, got: got, err: err, asked: true,
				compared: from.Compare}
			p.lastProbe.ahead = err == nil && !got.Replica && end.Timeline == got.Position.Timeline && end.LSN > got.Position.LSN
			if from.Compare && err == nil && !got.Replica && got.MatchingTimeline == made.Timeline {
				p.lastProbe.shares = made.ID
			}
			p.noteMajor(err)
			if member == cluster.RemotePrimary {
				p.recordRemote(got, err)
			}
		})
	})
}

// shares reports whether the last probe showed that the local WAL includes a promotion.
func (p *peers) shares(made cluster.Promotion) bool {
	return made.ID != "" && p.lastProbe.shares == made.ID
}

// lastTimelineInfo returns the result of the last probe.
func (p *peers) lastTimelineInfo() postgres.TimelineInfo { return p.lastProbe.got }

// resetProbe discards the last probe and any in progress, after the local data or the upstream has been replaced.
func (p *peers) resetProbe() { p.lastProbe, p.probing = probeResult{}, probeID{} }

// dataReplaced forgets that the previous data directory was ahead of the primary.
func (p *peers) dataReplaced() { p.lastProbe.ahead = false }

// recordRemote records the remote cluster's position and reachability, against which a promotion of the standby cluster
// is checked.
func (p *peers) recordRemote(got postgres.TimelineInfo, err error) {
	switch {
	case err == nil:
		p.Remote = cluster.RemoteStatus{End: got.Position.LSN, Replica: got.Replica}
		if !got.Replica {
			got.Host = ""
		}
		p.config.setFallbackHost(got.Host)
	case p.Remote.UnreachableSince.IsZero():
		p.Remote.UnreachableSince = p.host.Date().Truncate(time.Second)
	}
}

// noteMajor reports that this member cannot join because the leader runs another major version of PostgreSQL. Other
// errors leave the problem unchanged.
func (p *peers) noteMajor(err error) {
	switch {
	case errors.Is(err, postgres.ErrMajor):
		p.problems.set(problem.MajorVersionMismatch, "this member cannot join: "+err.Error(),
			"set postgresql.bin_dir to the leader's major version, or give this member its own scope")
	case err == nil:
		p.problems.clear(problem.MajorVersionMismatch)
	}
}

func (p *peers) lineView(now time.Duration) policy.TimelineInfo {
	l := p.lastProbe
	if !l.asked {
		return policy.TimelineInfo{}
	}
	v := policy.TimelineInfo{Member: l.member, Age: now - l.sent, Known: l.err == nil, Compared: l.compared}
	if l.err != nil {
		v.Problem = l.err.Error()
		return v
	}
	v.Ahead = l.ahead
	v.SystemID, v.Replica = l.got.SystemID, l.got.Replica
	v.Branch, v.ConflictingTimeline = cluster.Branch{History: l.got.History, End: l.got.Position}, l.got.ConflictingTimeline
	// If the member holds the lease, the lease metadata identifies its promotions.
	if r, _, ok, _ := p.lease.Record(); ok && r.Holder == l.member {
		if note, ok := p.lease.note(); ok {
			v.Branch.Promotions = note.Lineage()
		}
	}
	return v
}

// ErrNameTaken is returned if a running member already uses the node's name.
var ErrNameTaken = errors.New("a member with this name is already running")

// CheckName returns an error that wraps ErrNameTaken if a running member already uses this node's name. It waits until
// the DCS responds or ctx is done. It skips the check if PostgreSQL is already running here, because a primary needs
// its agent before the lease expires.
//
// Run makes the same check but does not wait for the DCS. Call CheckName before Run if a delayed start is acceptable.
func (n *Node) CheckName(ctx context.Context) (err error) {
	n.host.Do(func() {
		if !n.guard.probe(ctx) {
			err = n.peers.awaitName(ctx, n.report.waitingForDCS)
		}
	})
	return err
}

func (p *peers) awaitName(ctx context.Context, waiting func(error)) error {
	c, err := p.store.readCluster(ctx)
	for err != nil {
		if ctx.Err() == nil {
			waiting(err)
		}
		if errors.Is(err, dcs.ErrClosed) || !p.sleep(ctx, time.Second) {
			return fmt.Errorf("ha: the DCS is unreachable: %w", err)
		}
		c, err = p.store.readCluster(ctx)
	}
	p.nameFree = true
	return p.nameTaken(ctx, c)
}

// nameCheckTimeout limits Run's name check. It is short because this may be a leader's restarted agent, whose lease is
// running down.
const nameCheckTimeout = time.Second

// checkName is Run's version of CheckName. An unreachable DCS does not prevent the start.
func (p *peers) checkName(ctx context.Context) error {
	if p.nameFree {
		return nil
	}
	call, cancel := p.host.Within(ctx, nameCheckTimeout)
	defer cancel()
	c, err := p.store.readCluster(call)
	if err != nil {
		return nil
	}
	return p.nameTaken(ctx, c)
}

// nameTaken contacts the address published under this node's name, and returns an error if another node with that name
// responds.
func (p *peers) nameTaken(ctx context.Context, c cluster.Cluster) error {
	if twin := caseTwin(c.Members, p.cfg.Name); twin != "" {
		return fmt.Errorf("ha: %w: %q differs from the member %q only in case, which PostgreSQL ignores; "+
			"give this node another name", ErrNameTaken, p.cfg.Name, twin)
	}
	m, ok := c.Member(p.cfg.Name)
	if !ok || m.APIURL == "" {
		return nil
	}
	// After a restart that turned TLS on or off, the key still has the previous scheme. This node would fail to
	// understand its own response and take itself for another.
	_, published, _ := strings.Cut(m.APIURL, "://")
	if _, current, _ := strings.Cut(p.cfg.APIURL, "://"); current != "" && current == published {
		m.APIURL = p.cfg.APIURL
	}
	call, cancel := p.host.Within(ctx, peerTimeout)
	defer cancel()
	s, err := p.Status(call, m.APIURL)
	if errors.Is(err, api.ErrNoStatus) { // A member that rejects the request is running too.
		return fmt.Errorf("ha: %w: %q or another service responds at %s (%w); rename this node or stop the other one",
			ErrNameTaken, p.cfg.Name, m.APIURL, err)
	}
	if err != nil || s.Name != "" && s.Name != p.cfg.Name {
		return nil // There is no response, or it comes from another member.
	}
	if own := s.Pgregent; own != nil && (own.Instance == p.deps.Instance || own.Instance == "") {
		return nil // It is this node, or a stopped one whose process still serves the API.
	}
	return fmt.Errorf("ha: %w: %q responds at %s; rename this node or stop the other one", ErrNameTaken,
		p.cfg.Name, m.APIURL)
}
