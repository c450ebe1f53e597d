package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/internal/lease"
)

// leaseHolder is what this node holds of the lease.
type leaseHolder struct {
	*common
	store  *store
	config *config
	guard  *guard
	*lease.Lease
	session          dcs.Session
	sessionRenewedAt time.Duration // when the session was last renewed
	took             time.Duration // how long the store took for the last transaction
	leaving          bool          // this node is about to end: its keys are to vanish soon after it
	raw              []byte        // the note in the record, as it was last read
	parsed           cluster.Note
	noteErr          error
	acquireBackoff   backoff
	writes           dcsWrites

	confirmation confirmation
}

// One limit has two names, because package cluster knows of no store: this compiles only while they say the same.
const _ = -uint64(lease.MaxTTL ^ cluster.MaxTTL)

// newLease starts the lease under the nonce of the guard (rule R11): a new guard is a new identity.
func (l *leaseHolder) newLease() {
	st := l.guard.State
	last := l.Lease
	l.Lease = lease.NewLease(lease.Identity{
		Name: l.cfg.Name, Nonce: st.Nonce,
		Instance: fmt.Sprintf("%s/%d", st.BootID, l.deps.PID), Earlier: st.Earlier,
	})
	l.KnowTTL(l.config.TTL)
	if last != nil {
		l.Remember(last)
	}
	l.Resume(st.Epoch, st.Open && st.Deadline > l.host.Now(), st.Deadline)
}

// observe takes in what a read returned that was sent at that time, and what is known of the record elsewhere: by the
// others, and by what outlives this agent, its promises and the promotions that its data has come along.
func (l *leaseHolder) observe(snap dcs.Snapshot, sent time.Duration, promised lease.Stamp, made []cluster.Promotion) {
	now := l.host.Now()
	l.Observe(snap, now)
	l.Compare(sent, now)
	l.KnowStamp(promised, now)
	for _, p := range made {
		l.KnowStamp(lease.Stamp{Epoch: p.Epoch()}, now)
	}
	l.KnowStamp(parseRestoreMarker(keyValue(snap, cluster.KeyRestored)).Stamp, now)
	if l.Stored().Epoch == 0 { // The next epoch must be greater than those that the DCS has lost.
		l.KnowStamp(l.store.Tracker.Stamp, now)
	}
	for _, m := range l.store.Members {
		if s, err := lease.ParseStamp(m.LeaseSeen); err == nil {
			l.KnowStamp(s, now)
		}
	}
}

// outdated is the newest write of the record that is known here when the store has an older one; else empty.
func (l *leaseHolder) outdated() string {
	if s := l.Outdated(); s != (lease.Stamp{}) {
		return s.String()
	}
	return ""
}

// recordAcquire notes how a take ended.
func (l *leaseHolder) recordAcquire(err error) { l.acquireBackoff.ended(err, l.host.Now()) }

func (l *leaseHolder) epoch() uint64 { e, _ := l.Open(); return e }

func (l *leaseHolder) leaseTTL() time.Duration {
	if r, _, ok, _ := l.Record(); ok && r.TTL > 0 {
		return time.Duration(r.TTL)
	}
	return l.config.TTL
}

// note is the note in the lease record.
func (l *leaseHolder) note() (cluster.Note, bool) {
	r, _, ok, _ := l.Record()
	if !ok {
		return cluster.Note{}, false
	}
	if !bytes.Equal(l.raw, r.Note) || l.raw == nil {
		l.raw = r.Note
		l.parsed, l.noteErr = cluster.ParseNote(r.Note)
		l.parsed.Promotions = slices.Clip(l.parsed.Promotions) // others append to it
	}
	return l.parsed, l.noteErr == nil
}

// fresh reports whether the cluster is new in the sense of rule R4d: nobody initialised it, or we are about to.
func (l *leaseHolder) fresh() bool {
	i := l.store.Initialize
	return l.store.Seen && (!i.Present || (i.SystemID == "" && i.Session != "" && i.Session == l.sessionID()))
}

// unbounded reports whether the guard holds no deadline, and that the record tells everybody so (lease.Lease.Endless):
// nobody takes the lease by waiting. So it goes on after a pause, until a renewal has counted, and a store that was
// silent at its end costs no primary.
func (l *leaseHolder) unbounded() bool {
	r, _, ok, _ := l.Record()
	return ok && r.Endless && l.guard.Open && l.guard.Deadline-l.host.Now() > 24*time.Hour
}

// term is the open epoch up to a deadline that counts from sent, as the guard takes it.
func (l *leaseHolder) term(deadline, sent time.Duration) fence.Term {
	// as policy has it, while a changed ttl is on its way into the record
	head := lease.FenceHeadStart(min(l.config.TTL, l.leaseTTL()))
	other := func(m cluster.Member) bool { return m.Name != l.cfg.Name && !m.Tags.NoFailover() }
	return fence.Term{Epoch: l.epoch(), Deadline: deadline, Sent: sent, HeadStart: head, TTL: l.config.TTL,
		LoopWait: l.config.LoopWait, Alone: !slices.ContainsFunc(l.store.Members, other)}
}

// extend hands the deadline to the guard; only then it is worth something. In pause the guard holds none (hazard
// A20), once the record says so (lease.Lease.Endless).
func (l *leaseHolder) extend(ctx context.Context, deadline, sent time.Duration) error {
	if r, _, ok, _ := l.Record(); ok && r.Endless {
		deadline = l.host.Now() + 100*365*24*time.Hour
	}
	if err := l.guard.guardExtend(ctx, l.term(deadline, sent)); err != nil {
		return fmt.Errorf("the guard did not take the deadline: %w", err)
	}
	return nil
}

// until is when the epoch ends if it is not renewed; the zero time: never, in a pause.
func (l *leaseHolder) until() time.Time {
	if r, _, ok, _ := l.Record(); ok && r.Endless {
		return time.Time{}
	}
	return l.host.Date().Add(l.Deadline() - l.host.Now())
}

// callTimeout is how long one store call may take: what is left until the fence begins, cut so that three endpoints can
// be tried (lease rule R1), and never more than retry_timeout.
func (l *leaseHolder) callTimeout() time.Duration {
	limit := l.config.RetryTimeout
	if _, open := l.Open(); open && !l.config.Pause && !l.unbounded() {
		left := l.Deadline() - lease.FenceHeadStart(l.leaseTTL()) - l.host.Now()
		if r, _, ok, _ := l.Record(); ok && len(r.Members) > 0 && l.config.FailsafeMode {
			// Time must be left to ask for promises when this call gets no answer (R12).
			left = max(left-peerTimeout, left/2)
			if l.store.Err != nil {
				limit = min(limit, time.Second)
			}
		}
		return min(limit, left)
	}
	if l.store.Err != nil {
		limit = min(limit, time.Second) // the store is silent: the loop has other things to do meanwhile
	}
	return limit
}

// commit sends one transaction within the limit of a store call.
func (l *leaseHolder) commit(ctx context.Context, txn dcs.Txn) error {
	_, err := l.send(ctx, txn)
	return err
}

func (l *leaseHolder) send(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	limit := l.callTimeout()
	if limit <= 0 {
		return dcs.Result{}, errors.New("no time is left before the fence")
	}
	call, cancel := l.host.Within(ctx, limit)
	defer cancel()
	began := l.host.Now()
	res, err := l.store.Commit(call, txn)
	l.took = l.host.Now() - began
	l.writes.committed(txn, err, l.host.Now())
	if err != nil {
		l.store.allowCache(false)
	}
	if errors.Is(err, dcs.ErrSessionLost) {
		l.sessionRenewedAt = -time.Hour // nothing is left of it, however long it was to last
	}
	return res, err
}

// pausedClientsTTL is the ttl of the lease while clients have been asked to wait for this node's next step. Should the machine
// be lost before it, nobody but the next leader lets them go on, and that one waits for as long as the record says.
const pausedClientsTTL = 3 * time.Second

// canShorten reports whether the store answers so soon that waitedTTL leaves time for several renewals.
func (l *leaseHolder) canShorten() bool { return !l.unbounded() && l.took <= pausedClientsTTL/20 }

// renewSession opens or renews the session that our keys hang on. Its ttl is never shorter than the lease record's
// (rule R1): raising comes before the record, lowering after it.
func (l *leaseHolder) renewSession(ctx context.Context) (err error) {
	defer func() { l.writes.session.record(err, l.host.Now()) }()
	call, cancel := l.host.Within(ctx, max(l.callTimeout(), time.Millisecond))
	defer cancel()
	ttl := l.sessionTTL()
	if r, _, ok, _ := l.Record(); ok && r.State == lease.Held && r.Holder == l.cfg.Name {
		ttl = max(ttl, time.Duration(r.TTL))
	}
	sent := l.host.Now()
	if l.session != nil && l.session.TTL() >= ttl && l.session.TTL() < 2*max(ttl, l.store.Limits().MinTTL) {
		err := l.session.Renew(call)
		if err == nil {
			l.sessionRenewedAt = sent
			return nil
		}
		if !errors.Is(err, dcs.ErrSessionLost) {
			return err
		}
		l.log.Warn("the store ended our session; opening another", "session", l.session.ID())
	}
	s, err := l.store.OpenSession(call, ttl)
	if err != nil {
		if old := l.session; old != nil && old.TTL() < ttl && old.Renew(call) == nil {
			l.sessionRenewedAt = sent // the ttl was raised, and the store does not follow: the record keeps to what the session has
			return nil
		}
		return fmt.Errorf("open a session: %w", err)
	}
	l.session, l.sessionRenewedAt = s, sent // the old one ends by itself, with what still hangs on it
	return nil
}

// sessionTTL is how long the session is to last: the ttl, or longer where each renewal costs the store much.
func (l *leaseHolder) sessionTTL() time.Duration {
	_, _, led, _ := l.Record()
	if l.leaving || !led && !l.store.Initialize.Valid() { // others wait for the end of who creates the cluster
		return l.supportedTTL()
	}
	return max(l.supportedTTL(), l.store.Limits().RestfulTTL)
}

// leave says that this node leads no more and is about to end.
func (l *leaseHolder) leave() { l.leaving = true }

// sessionLasts reports whether the session outlives a lease record that is written now, without another renewal (rule
// R1).
func (l *leaseHolder) sessionLasts() bool {
	return l.store.Limits().RestfulTTL > 0 && l.session != nil && !l.leaving && l.session.TTL() >= l.sessionTTL() &&
		l.sessionAge() < l.sessionRenewInterval()
}

// sessionAge is how long ago the session was renewed, by itself or with something else.
func (l *leaseHolder) sessionAge() time.Duration {
	since := l.host.Now() - l.sessionRenewedAt
	if s, ok := l.session.(dcs.RenewedByWrites); ok && l.sessionRenewedAt >= 0 {
		if ago, by := s.Renewed(); by {
			since = min(since, ago)
		}
	}
	return since
}

// sessionRenewInterval is how long the session goes without a renewal.
func (l *leaseHolder) sessionRenewInterval() time.Duration {
	ttl := l.session.TTL()
	rests := min(l.config.LoopWait, ttl/3)
	if l.store.Limits().RestfulTTL > 0 {
		rests = max(rests, ttl-2*max(l.config.TTL, l.leaseTTL()))
	}
	return rests * 9 / 10
}

// supportedTTL is the ttl of the configuration, as far as the store keeps sessions that long.
func (l *leaseHolder) supportedTTL() time.Duration {
	ttl, most, text := l.config.TTL, l.store.Limits().MaxTTL, ""
	if most > 0 && ttl > most {
		text = fmt.Sprintf("ttl is %v, and the store keeps no session longer than %v, which is used instead: lower ttl, or raise the limit of the store's servers", ttl, most)
		ttl = most
	}
	l.problems.set("ttl", text)
	return ttl
}

// recordTTL is the ttl that the record gets: never longer than that of the session (rule R1).
func (l *leaseHolder) recordTTL() time.Duration { return min(l.config.TTL, l.session.TTL()) }

// sessionDue reports whether the session was not renewed for a loop_wait, or for as long as its own ttl allows, or that
// it is shorter than the ttl in force now.
func (l *leaseHolder) sessionDue() bool {
	if l.store.Err != nil || l.session == nil {
		return l.store.Err == nil
	}
	if l.leaving && l.session.TTL() >= 2*max(l.sessionTTL(), l.store.Limits().MinTTL) {
		return true
	}
	return l.session.TTL() < l.sessionTTL() || l.sessionAge() >= l.sessionRenewInterval()
}

func (l *leaseHolder) sessionID() string {
	if l.session == nil {
		return ""
	}
	return l.session.ID()
}

// isMine reports whether the store has the lease as that of the epoch which is open here.
func (l *leaseHolder) isMine() bool { return l.Standing(l.sessionID()) == lease.StandingMine }

func (l *leaseHolder) leaseView(now time.Duration) policy.Lease {
	f := l.store.Failover
	l.TakeEndless(f.Err == nil && f.Candidate == l.cfg.Name && f.ScheduledAt.IsZero())
	v := policyLease(l.Lease, l.sessionID(), now, l.fresh())
	if !v.Held { // others are given time by it, and the last one may have been made short for its end
		v.TTL = max(v.TTL, l.config.TTL)
	}
	if v.Open {
		// The guard may have shortened the deadline by itself, when the wall clock jumped.
		v.Left, v.Renewed = min(l.Deadline(), l.guard.Deadline)-now, now-l.Renewed()
		if l.unbounded() {
			v.Left = max(v.Left, lease.Validity(l.leaseTTL()))
		}
		v.RenewEvery = l.RenewEvery(l.config.TTL, l.config.LoopWait)
	}
	if v.Present {
		v.Note, _ = l.note()
		if at, ok := l.store.PresentSince[v.Holder]; ok {
			v.HolderHere = max(now-at, 1)
		}
	}
	v.TakePause, v.TakeFailed = l.acquireBackoff.left(now), l.acquireBackoff.why
	return v
}

// policyLease is what a lease says of itself, in the policy's words, without the note.
func policyLease(l *lease.Lease, session string, now time.Duration, fresh bool) policy.Lease {
	epoch, open := l.Open()
	v := policy.Lease{Open: open, Epoch: epoch, Unreleased: l.Unreleased(), Orphan: l.Orphan(session)}
	switch l.Standing(session) {
	case lease.StandingMine:
		v.Verdict = policy.VerdictMine
	case lease.StandingLost:
		v.Verdict = policy.VerdictLost
	case lease.StandingForeign:
		v.Verdict = policy.VerdictLeaderForeign
	}
	if r, since, ok, _ := l.Record(); ok && !r.Void {
		v.Present, v.Holder, v.Held = true, r.Holder, r.State == lease.Held
		v.TTL, v.SeenFor, v.LedFor = time.Duration(r.TTL), now-since, now-l.EpochSince()
	}
	t := l.Takeable(now, fresh)
	v.Takeable, v.TakeIn, v.TakeWhy, v.NeedVotes, v.TakeAlone = t.Allowed, t.In, t.Why, t.NeedVotes, t.Alone
	return v
}
