package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// peers are the other members, and what they said last.
type peers struct {
	*base
	Peers
	lastProbe probeResult
	Remote    cluster.Outside // what a standby cluster follows
	answers   map[string]answer
	asking    bool
	asked     time.Duration // when the members were asked last
	// those who did not answer last are being asked, apart from the others
	askingUnreachable bool
	probing           probeID // whose answer counts; zero: none is under way

	nameFree bool // it was looked whether another has our name
}

// answer is what a peer said last.
type answer struct {
	sent   time.Duration
	status rest.Status
	err    error
}

// forget forgets what the members said: before the leader went, or before a request, that decides nothing.
func (p *peers) forget() {
	p.asked = 0
	clear(p.answers)
}

// askPeers asks every other member but one that is silent at once, and wakes the loop when all have answered or the
// time is over. The time is short, so that a dead host does not stretch an election. While the leader is silent even
// that is too long: who did not answer last is asked apart from the others.
func (p *peers) askPeers(ctx context.Context, silent string) {
	pause := minPollInterval
	if silent != "" {
		pause = tickInterval
	}
	if p.asking || (p.asked != 0 && p.host.Now()-p.asked < pause) {
		return
	}
	p.asked = p.host.Now()
	var members, mute []cluster.Member
	for _, m := range p.store.Known(p.config.FailsafeMode) {
		switch {
		case m.Name == p.cfg.Name:
		case m.Name == silent: // it was asked a moment ago, and keeps nobody waiting
			p.answers[m.Name] = answer{sent: p.asked, err: errLeaderUnreachable}
		case m.APIURL == "":
		case silent != "" && p.answers[m.Name].err != nil:
			mute = append(mute, m)
		default:
			members = append(members, m)
		}
	}
	p.askRound(ctx, members, &p.asking)
	if len(mute) > 0 && !p.askingUnreachable {
		p.askRound(ctx, mute, &p.askingUnreachable)
	}
}

// askRound asks members at once; asking says that this is under way.
func (p *peers) askRound(ctx context.Context, members []cluster.Member, asking *bool) {
	*asking = true
	sent := p.host.Now()
	p.host.Go(func() {
		got := p.ask(ctx, members)
		p.post(func() {
			*asking = false
			for _, a := range got {
				p.answers[a.Member] = answer{sent: sent, status: a.Status, err: a.Err}
				if g := a.Status.Pgregent; a.Err == nil && g != nil && g.LeaseLeft > 0 { // it leads
					p.lease.KnowStamp(lease.Stamp{Epoch: g.Epoch}, p.host.Now())
				}
			}
		})
	})
}

// Ask asks members for their status, all at once, each for less than a second. The answers are in the members' order.
func (n *Node) Ask(ctx context.Context, members []cluster.Member) (got []rest.Answer) {
	n.host.Do(func() { got = n.peers.ask(ctx, members) })
	return got
}

func (p *peers) ask(ctx context.Context, members []cluster.Member) []rest.Answer {
	got, left := make([]rest.Answer, len(members)), len(members)
	for i, m := range members {
		p.host.Go(func() {
			call, cancel := p.host.Within(ctx, peerTimeout)
			defer cancel()
			s, err := p.Status(call, m.APIURL)
			if err == nil {
				err = p.checkIdentity(m, s)
			}
			got[i] = rest.Answer{Member: m.Name, Status: s, Err: err}
			left--
		})
	}
	p.host.Await(context.WithoutCancel(ctx), noTimeout, func() bool { return left == 0 })
	return got
}

// checkIdentity says that it was not member m of this cluster that answered; nil: it was. Some versions of Patroni do not say
// who they are.
func (p *peers) checkIdentity(m cluster.Member, s rest.Status) error {
	switch {
	case s.Name != "" && s.Name != m.Name:
		return fmt.Errorf("%q of the cluster %q answers there", s.Name, s.Scope)
	case s.Scope != "" && s.Scope != p.cfg.Scope:
		return fmt.Errorf("%s is of the cluster %q, and %s of %q: members below one prefix of the store need the same scope",
			m.Name, s.Scope, p.cfg.Name, p.cfg.Scope)
	}
	return nil
}

// barred is the stamp of the record from whose holder a member has said that it receives nothing.
func (p *peers) barred(member string) lease.Stamp {
	if g := p.answers[member].status.Pgregent; g != nil {
		return g.Barred
	}
	return lease.Stamp{}
}

func (p *peers) peersView(now time.Duration) []policy.Peer {
	var peers []policy.Peer
	for _, m := range p.store.Known(p.config.FailsafeMode) {
		if m.Name == p.cfg.Name {
			continue
		}
		one := policy.Peer{Name: m.Name, Tags: m.Tags, Patroni: m.Pgregent == "", Voteless: m.NoVote,
			Connected: p.server.connected(m.Name)}
		if m.APIURL == "" {
			one.Asked = true // nobody can ask it, so nobody waits for its answer
		} else if a, ok := p.answers[m.Name]; ok {
			connected := one.Connected
			one = rest.Answer{Member: m.Name, Status: a.status, Err: a.err}.Peer(m)
			one.Age, one.Connected = now-a.sent, connected
		}
		peers = append(peers, one)
	}
	return peers
}

// probeResult is the leader's account of its own WAL.
type probeResult struct {
	member string
	sent   time.Duration
	limit  time.Duration // for the answer
	got    postgres.Line
	err    error
	asked  bool
	// compared: it was looked whether the timeline there is the one here
	compared bool
	// shares is the promotion that has made it, if it is; else empty.
	shares string
	// ahead is policy.Line.Ahead.
	ahead bool
}

// probeID is one for a member's account of its WAL.
type probeID struct {
	member string
	sent   time.Duration
}

// probe asks a member over the replication protocol where its WAL comes from and ends. It is not asked again at once,
// unless the lease was written since the last question was sent: that may have been its word that it takes writes now.
// made is a promotion of which it is to be found out whether the WAL here has come along it; zero: none. end is where
// the local WAL is known to end before the question is sent.
func (p *peers) probe(ctx context.Context, member string, made cluster.Promotion, end wal.Position) {
	recent := p.lastProbe.asked && p.lastProbe.member == member && p.host.Now()-p.lastProbe.sent < minPollInterval
	if p.probing.member == member || recent && p.lastProbe.sent >= p.store.LeaseAt {
		return
	}
	from, err := p.config.source(member)
	switch {
	case err == nil && member == cluster.RemotePrimary:
		from.Host = p.config.Remote.Host // all of them
	case member == cluster.RemotePrimary && p.server.upstream() == "?": // it has just left the configuration
		from = postgres.Source{Name: member, Host: p.server.FollowsHost, Port: p.server.FollowsPort}
	case err != nil:
		return
	}
	from.Compare = made.ID != "" && made.Maker() == member
	limit := probeTimeout
	if p.lastProbe.member == member && errors.Is(p.lastProbe.err, context.DeadlineExceeded) {
		limit = min(2*p.lastProbe.limit, 8*probeTimeout) // all clients of a new leader come at once: who gives up waits anew
	}
	sent := p.host.Now()
	asked := probeID{member, sent}
	p.probing = asked
	p.host.Go(func() {
		call, cancel := p.host.Within(ctx, limit)
		defer cancel()
		got, err := p.postgres.Identify(call, from)
		p.post(func() {
			if p.probing != asked { // another one leads meanwhile
				return
			}
			p.probing = probeID{}
			p.lastProbe = probeResult{member: member, sent: sent, limit: limit, got: got, err: err, asked: true,
				compared: from.Compare}
			p.lastProbe.ahead = err == nil && !got.Replica && end.Timeline == got.Position.Timeline && end.LSN > got.Position.LSN
			if from.Compare && err == nil && !got.Replica && got.Same == made.Timeline {
				p.lastProbe.shares = made.ID
			}
			p.noteMajor(err)
			if member == cluster.RemotePrimary {
				p.recordRemote(got, err)
			}
		})
	})
}

// shares reports whether the member that was asked last has shown that the WAL here has come along a promotion.
func (p *peers) shares(made cluster.Promotion) bool {
	return made.ID != "" && p.lastProbe.shares == made.ID
}

// lastTimelineInfo is what the member that was asked last said of its WAL.
func (p *peers) lastTimelineInfo() postgres.Line { return p.lastProbe.got }

// resetProbe forgets it, and what is under way: it was compared with data that is not here any more, or is another
// server's than the one to follow now.
func (p *peers) resetProbe() { p.lastProbe, p.probing = probeResult{}, probeID{} }

// dataReplaced forgets that the previous data directory was ahead of the primary.
func (p *peers) dataReplaced() { p.lastProbe.ahead = false }

// recordRemote keeps what a promotion would be measured by.
func (p *peers) recordRemote(got postgres.Line, err error) {
	switch {
	case err == nil:
		p.Remote = cluster.Outside{End: got.Position.LSN, Replica: got.Replica}
		if !got.Replica {
			got.Host = ""
		}
		p.config.setFallbackHost(got.Host)
	case p.Remote.Silent.IsZero():
		p.Remote.Silent = p.host.Date().Truncate(time.Second)
	}
}

// noteMajor shows that this member cannot join because the leader's PostgreSQL is of another major version. An answer
// that does not come changes nothing.
func (p *peers) noteMajor(err error) {
	const subject = "postgresql major version"
	switch {
	case errors.Is(err, postgres.ErrMajor):
		p.problems.set(subject, fmt.Sprintf("This member does not join: %v. All members need the same: "+
			"correct postgresql.bin_dir, or give this member a scope of its own.", err))
	case err == nil:
		p.problems.set(subject, "")
	}
}

func (p *peers) lineView(now time.Duration) policy.Line {
	l := p.lastProbe
	if !l.asked {
		return policy.Line{}
	}
	v := policy.Line{Member: l.member, Age: now - l.sent, Known: l.err == nil, Compared: l.compared}
	if l.err != nil {
		v.Problem = l.err.Error()
		return v
	}
	v.Ahead = l.ahead
	v.SystemID, v.Replica = l.got.SystemID, l.got.Replica
	v.Branch, v.Other = cluster.Branch{History: l.got.History, End: l.got.Position}, l.got.Other
	// The identities of its promotions stand in the lease record when it is the holder.
	if r, _, ok, _ := p.lease.Record(); ok && r.Holder == l.member {
		if note, ok := p.lease.note(); ok {
			v.Branch.Promotions = note.Line()
		}
	}
	return v
}

// ErrNameTaken ends a node whose name a live member uses already.
var ErrNameTaken = errors.New("a member of this name is running already")

// CheckName refuses a name that a live member uses already (reference section 5.0, hazard A15). It waits until the
// store answers, or for ctx, unless PostgreSQL runs here already: a primary may live on, and needs its agent before its
// lease runs out. Run looks by itself, but waits for nobody: call this before it where a node may as well start a
// little later.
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
			return fmt.Errorf("ha: the store does not answer: %w", err)
		}
		c, err = p.store.readCluster(ctx)
	}
	p.nameFree = true
	return p.nameTaken(ctx, c)
}

// nameCheckTimeout is how long Run may look whether its name is taken: this may be the restart of a leader's agent, whose
// lease goes on running out.
const nameCheckTimeout = time.Second

// checkName is CheckName for Run: a store that does not answer keeps nobody from starting.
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

// nameTaken asks whoever answers at the address of the member with our name whether it is that member, and not this
// very node.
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
	if errors.Is(err, rest.ErrNoStatus) { // also one that turns us away is running
		return fmt.Errorf("ha: %w: %q, or something else, answers at %s (%w); give this node another name, or stop the other", ErrNameTaken, p.cfg.Name, m.APIURL, err)
	}
	if err != nil || s.Name != "" && s.Name != p.cfg.Name {
		return nil // nobody is there, or somebody else
	}
	if own := s.Pgregent; own != nil && (own.Instance == p.deps.Instance || own.Instance == "") {
		return nil // this very node, or one that has ended while its program goes on serving its API
	}
	return fmt.Errorf("ha: %w: %q answers at %s; give this node another name, or stop the other", ErrNameTaken,
		p.cfg.Name, m.APIURL)
}
