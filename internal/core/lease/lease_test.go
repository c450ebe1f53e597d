package lease_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// member is one node's protocol state on an in-memory DCS. All members share a clock.
type member struct {
	t       *testing.T
	clock   *memory.ManualClock
	store   *faultydcs.Store
	lease   *lease.Lease
	session dcs.Session
}

const ttl = 8 * time.Second

func newMember(t *testing.T, clock *memory.ManualClock, srv *faultydcs.Server, name, nonce string) *member {
	m := &member{t: t, clock: clock, store: srv.Open("/service/test")}
	m.lease = lease.NewLease(lease.Identity{Name: name, Nonce: nonce})
	m.lease.SetConfiguredTTL(ttl)
	m.open()
	return m
}

func (m *member) open() {
	s, err := m.store.OpenSession(context.Background(), ttl)
	require.NoError(m.t, err)
	m.session = s
}

func (m *member) observe() {
	snap, err := m.store.Read(context.Background())
	require.NoError(m.t, err)
	m.lease.Observe(snap, m.clock.Now())
}

func (m *member) take(fresh bool) error {
	if m.session.Renew(context.Background()) != nil {
		m.open()
	}
	m.observe()
	step, err := m.lease.Acquire(m.clock.Now(), m.clock.Now(), m.session.ID(), ttl, fresh)
	if err != nil {
		return err
	}
	_, err = m.send(step)
	return err
}

func (m *member) renew(ttl time.Duration) (time.Duration, error) {
	sent := m.clock.Now()
	if err := m.session.Renew(context.Background()); err != nil {
		return 0, err
	}
	step, err := m.lease.Renew(sent, m.session.ID(), ttl, nil)
	if err != nil {
		return 0, err
	}
	return m.send(step)
}

func (m *member) release() {
	m.lease.MarkEpochClosed()
	m.observe()
	step, err := m.lease.Release(lease.ProofEmpty, nil)
	require.NoError(m.t, err)
	_, err = m.send(step)
	require.NoError(m.t, err)
}

func (m *member) send(step lease.Step) (time.Duration, error) {
	res, err := m.store.Commit(context.Background(), step.Txn)
	return m.lease.RecordOutcome(step, res, err), err
}

func (m *member) put(key, value string) {
	_, err := m.store.Commit(context.Background(), dcs.Txn{Then: []dcs.Op{dcs.Put(key, []byte(value))}})
	require.NoError(m.t, err)
}

func (m *member) delete(key string) {
	_, err := m.store.Commit(context.Background(), dcs.Txn{Then: []dcs.Op{dcs.Delete(key)}})
	require.NoError(m.t, err)
}

func (m *member) value(key string) string {
	snap, err := m.store.Read(context.Background())
	require.NoError(m.t, err)
	it, _ := snap.Item(key)
	return string(it.Value)
}

func pair(t *testing.T) (*memory.ManualClock, *faultydcs.Server, *member, *member) {
	clock := memory.NewManualClock()
	srv := faultydcs.NewServer(clock)
	return clock, srv, newMember(t, clock, srv, "a", "nonce-a"), newMember(t, clock, srv, "b", "nonce-b")
}

// The epoch does not wrap around to 0, which no member could parse.
func TestNoEpochAfterTheLast(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	last := strings.Replace(a.value(lease.KeyLease), `"epoch":1,`, `"epoch":18446744073709551615,`, 1)
	_, err := a.store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Put(lease.KeyLease, []byte(last))}})
	require.NoError(t, err)
	b.observe()
	clock.Advance(ttl)
	require.ErrorContains(t, b.take(false), "epoch 18446744073709551615 is the highest possible")
}

func TestAcquireAndRenew(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	require.Equal(t, "a", a.value(lease.KeyLeader))
	require.Equal(t, lease.Validity(ttl), a.lease.Deadline(), "the deadline counts from before the request")

	clock.Advance(2 * time.Second)
	deadline, err := a.renew(ttl)
	require.NoError(t, err)
	require.Equal(t, 2*time.Second+lease.Validity(ttl), deadline)
	require.ErrorIs(t, b.take(false), lease.ErrMayNotAcquire)
}

// R4b: the same version must have been observed for the record's ttl, counted from the arrival of the first read.
func TestCandidateWaitsForExpiry(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	clock.Advance(3 * time.Second)
	b.observe() // first seen now
	seen := clock.Now()
	clock.Advance(4 * time.Second)
	_, err := a.renew(ttl)
	require.NoError(t, err)
	b.observe() // a new version restarts the wait
	require.Equal(t, seen, b.lease.EpochFirstSeenAt(), "the epoch is the same")
	clock.Advance(ttl - time.Millisecond)
	b.observe()
	require.Equal(t, time.Millisecond, b.lease.CheckAcquire(clock.Now(), false).In)
	clock.Advance(time.Millisecond)
	b.observe()
	require.NoError(t, b.take(false))
	require.Equal(t, "b", b.value(lease.KeyLeader))
	epoch, open := b.lease.LatestEpoch()
	require.True(t, open)
	require.EqualValues(t, 2, epoch)

	a.observe()
	require.Equal(t, lease.StatusLost, a.lease.Status(a.session.ID()))
	require.Equal(t, clock.Now(), a.lease.EpochFirstSeenAt())
}

// R4d: an absent record is waited for, unless the cluster is new.
func TestAbsentRecordIsWaitedFor(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	b.lease.SetLastSavedRevision(b.record().Revision())
	b.delete(lease.KeyLease)
	b.delete(lease.KeyLeader)
	require.ErrorIs(t, b.take(false), lease.ErrMayNotAcquire)
	clock.Advance(ttl)
	require.NoError(t, b.take(false))
	epoch, _ := b.lease.LatestEpoch()
	require.EqualValues(t, 2, epoch, "the epoch must be the highest known one plus one")
}

// An invalid record is waited for like an absent one, and is never fatal.
func TestGarbageRecord(t *testing.T) {
	clock, _, a, _ := pair(t)
	for _, garbage := range []string{"", "{", "[]", `{"epoch":-1}`, `{"epoch":3}`, `{"epoch":3,"state":"held"}`,
		"\xff"} {
		a.put(lease.KeyLease, garbage)
		require.ErrorIs(t, a.take(true), lease.ErrMayNotAcquire, garbage)
		_, _, ok, err := a.lease.Record()
		require.False(t, ok)
		require.Error(t, err, garbage)
	}
	clock.Advance(ttl)
	require.NoError(t, a.take(true))
}

// A record of another release may be valid for any length of time, so waiting does not make it free.
func TestUnsupportedRecordNeverExpires(t *testing.T) {
	for _, record := range []string{
		`{"format":2,"epoch":3,"holder":"b","state":"released","proof":"empty"}`,
		`{"format":2,"epoch":"3-b"}`,
		`{"epoch":3,"holder":"b","nonce":"n","ttl":8,"state":"held"}`,
	} {
		clock, _, a, _ := pair(t)
		a.put(lease.KeyLease, record)
		a.observe()
		clock.Advance(2 * lease.MaxTTL)
		check := a.lease.CheckAcquire(clock.Now(), true)
		require.False(t, check.Allowed, record)
		require.False(t, check.NeedVotes, record)
		require.Contains(t, check.Why, "format version", record)
	}
}

// R5: an acquisition replaces the dead holder's key only if that is bound to the session in the holder's record.
func TestAcquireReplacesOnlyHoldersKey(t *testing.T) {
	clock, srv, a, b := pair(t)
	require.NoError(t, a.take(true))
	b.observe()
	// The same name with another session belongs to another process.
	swapped := srv.Open("/service/test")
	s, err := swapped.OpenSession(context.Background(), time.Hour)
	require.NoError(t, err)
	_, err = swapped.Commit(context.Background(),
		dcs.Txn{Then: []dcs.Op{dcs.PutSession(lease.KeyLeader, []byte("a"), s.ID())}})
	require.NoError(t, err)
	clock.Advance(ttl)
	require.ErrorIs(t, b.take(false), lease.ErrMayNotAcquire)
	require.NoError(t, s.Close(context.Background()))
	require.NoError(t, b.take(false))
}

// R6: an existing key with our name is rewritten; only the version that we wrote counts.
func TestRenewPutsAnAbsentLeader(t *testing.T) {
	_, _, a, _ := pair(t)
	require.NoError(t, a.take(true))
	a.delete(lease.KeyLeader)
	_, err := a.renew(ttl)
	require.ErrorIs(t, err, dcs.ErrConflict, "a renewal without the key does not count")
	a.observe()
	require.Equal(t, lease.StatusHeld, a.lease.Status(a.session.ID()))
	_, err = a.renew(ttl)
	require.NoError(t, err)
	require.Equal(t, "a", a.value(lease.KeyLeader))
}

// R2: another member's leader key ends the epoch, although the record is ours.
func TestForeignLeader(t *testing.T) {
	_, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	_, err := b.store.Commit(context.Background(),
		dcs.Txn{Then: []dcs.Op{dcs.PutSession(lease.KeyLeader, []byte("p"), b.session.ID())}})
	require.NoError(t, err)
	_, err = a.renew(ttl)
	require.ErrorIs(t, err, dcs.ErrConflict)
	a.observe()
	require.Equal(t, lease.StatusForeignLeaderKey, a.lease.Status(a.session.ID()))
	_, err = a.renew(ttl)
	require.ErrorIs(t, err, lease.ErrForeignLeaderKey)
}

// R3: an unknown outcome leaves the old deadline; our own late write is recognised; no read yields a deadline.
func TestUnknownRenewal(t *testing.T) {
	clock, _, a, _ := pair(t)
	require.NoError(t, a.take(true))
	before := a.lease.Deadline()
	clock.Advance(time.Second)
	a.store.Inject(faultydcs.LoseReply, 1, dcsclient.CallCommit)
	deadline, err := a.renew(ttl)
	require.ErrorIs(t, err, dcs.ErrUnknown)
	require.Zero(t, deadline)
	require.Equal(t, before, a.lease.Deadline())
	a.observe()
	require.Equal(t, lease.StatusHeld, a.lease.Status(a.session.ID()), "the holder must recognize its own write")
	require.Equal(t, before, a.lease.Deadline(), "a read must not extend the deadline")
	deadline, err = a.renew(ttl)
	require.NoError(t, err)
	require.Equal(t, time.Second+lease.Validity(ttl), deadline)
}

// R4: an acquisition with an unknown outcome opens no epoch, and is repeated at once under R4c.
func TestUnknownAcquisition(t *testing.T) {
	_, _, a, _ := pair(t)
	a.store.Inject(faultydcs.LoseReply, 1, dcsclient.CallCommit)
	require.ErrorIs(t, a.take(true), dcs.ErrUnknown)
	_, open := a.lease.LatestEpoch()
	require.False(t, open)
	a.observe()
	require.True(t, a.lease.NeedsRelease())
	require.NoError(t, a.take(false))
	epoch, open := a.lease.LatestEpoch()
	require.True(t, open)
	require.EqualValues(t, 2, epoch)
}

// R8: close, then release; whatever the outcome of the release, the epoch is over.
func TestRelease(t *testing.T) {
	_, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	_, err := a.lease.Release(lease.ProofEmpty, nil)
	require.ErrorIs(t, err, lease.ErrEpochNotClosed)
	a.lease.MarkEpochClosed()
	_, err = a.renew(ttl)
	require.ErrorIs(t, err, lease.ErrNotHeld, "a closed epoch is not renewed")

	step, err := a.lease.Release(lease.ProofShutdown, json.RawMessage(`{"target":"b"}`))
	require.NoError(t, err)
	a.store.Inject(faultydcs.LoseRequest, 1, dcsclient.CallCommit)
	_, err = a.send(step)
	require.ErrorIs(t, err, dcs.ErrUnknown)
	a.observe()
	require.True(t, a.lease.NeedsRelease(), "it is released again")
	step, err = a.lease.Release(lease.ProofShutdown, json.RawMessage(`{"target":"b"}`))
	require.NoError(t, err)
	_, err = a.send(step)
	require.NoError(t, err)
	require.Empty(t, a.value(lease.KeyLeader))

	b.observe()
	r, _, ok, _ := b.lease.Record()
	require.True(t, ok)
	require.JSONEq(t, `{"target":"b"}`, string(r.Metadata))
	require.NoError(t, b.take(false), "a released lease is available immediately")
}

// R9: a node that does not hold the record deletes its own late write of the leader key.
func TestOrphan(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	require.NoError(t, b.session.Renew(context.Background()))
	a.delete(lease.KeyLeader)
	_, err := b.store.Commit(context.Background(),
		dcs.Txn{Then: []dcs.Op{dcs.PutSession(lease.KeyLeader, []byte("b"), b.session.ID())}})
	require.NoError(t, err)
	b.observe()
	require.True(t, b.lease.HasOrphanLeaderKey(b.session.ID()))
	step, err := b.lease.DropOrphanLeaderKey(b.session.ID())
	require.NoError(t, err)
	_, err = b.send(step)
	require.NoError(t, err)
	require.Empty(t, a.value(lease.KeyLeader))
	clock.Advance(0)
}

// R10: a lower ttl shortens the guard's deadline before it is written; a higher one needs nothing.
func TestLoweringTTL(t *testing.T) {
	clock, _, a, _ := pair(t)
	require.NoError(t, a.take(true))
	clock.Advance(time.Second)
	step, err := a.lease.Renew(clock.Now(), a.session.ID(), 4*time.Second, nil)
	require.NoError(t, err)
	require.Equal(t, time.Second+lease.Validity(4*time.Second), step.Shorten)
	a.store.Inject(faultydcs.LoseReply, 1, dcsclient.CallCommit)
	_, err = a.send(step)
	require.ErrorIs(t, err, dcs.ErrUnknown)
	require.Equal(t, step.Shorten, a.lease.Deadline(), "the shorter deadline applies, whatever the outcome")
}

// R11: a restarted agent resumes with the guard's nonce, and rewrites the leader key under its new session.
func TestResume(t *testing.T) {
	clock, srv, a, _ := pair(t)
	require.NoError(t, a.take(true))
	epoch, _ := a.lease.LatestEpoch()
	again := newMember(t, clock, srv, "a", "nonce-a")
	again.lease.ResumeEpoch(epoch, true, a.lease.Deadline())
	again.observe()
	require.Equal(t, lease.StatusHeld, again.lease.Status(again.session.ID()))
	_, err := again.renew(ttl)
	require.NoError(t, err)
	snap, err := again.store.Read(context.Background())
	require.NoError(t, err)
	leader, _ := snap.Item(lease.KeyLeader)
	require.Equal(t, again.session.ID(), leader.Session)

	other := newMember(t, clock, srv, "a", "another-guard") // the name is not the identity
	require.ErrorIs(t, other.take(false), lease.ErrMayNotAcquire)
}

// The table in docs/internals/protocol.md.
func TestValidity(t *testing.T) {
	for ttl, want := range map[int]float64{3: 2.00, 4: 2.82, 8: 6.10, 10: 7.73, 20: 15.91, 30: 24.10} {
		require.InDelta(t, want, lease.Validity(time.Duration(ttl)*time.Second).Seconds(), 0.006, "ttl %d", ttl)
	}
}

// Applying a transaction's result to a snapshot yields the same state as a later read.
func TestSnapshotAfter(t *testing.T) {
	ctx := context.Background()
	store := faultydcs.NewServer(memory.NewManualClock()).Open("/service/after")
	s, err := store.OpenSession(ctx, ttl)
	require.NoError(t, err)
	_, err = store.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("a", []byte("1")), dcs.Put("b", []byte("1")),
		dcs.Put("d", []byte("1"))}})
	require.NoError(t, err)
	before, err := store.Read(ctx)
	require.NoError(t, err)
	txn := dcs.Txn{Then: []dcs.Op{dcs.PutSession("c", []byte("2"), s.ID()), dcs.Put("a", []byte("2")), dcs.Delete("b")}}
	res, err := store.Commit(ctx, txn)
	require.NoError(t, err)
	after, err := store.Read(ctx)
	require.NoError(t, err)
	require.Equal(t, after, before.Apply(txn, res))
	require.Len(t, before.Items, 3, "the original must be unchanged")
}

// A ttl above MaxTTL is neither written nor waited for.
func TestLimitOfTTL(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	_, err := a.renew(1e9 * time.Second)
	require.NoError(t, err)
	r, _, ok, err := a.lease.Record()
	require.True(t, ok, err)
	require.EqualValues(t, lease.MaxTTL, r.TTL)
	for _, ttl := range []string{"1000000000", "1e300"} {
		a.put(lease.KeyLease, `{"format":1,"epoch":7,"holder":"x","nonce":"n","counter":1,"ttl":`+ttl+
			`,"session":"s","state":"held"}`)
		a.delete(lease.KeyLeader)
		require.ErrorIs(t, b.take(false), lease.ErrMayNotAcquire)
		clock.Advance(lease.MaxTTL)
		b.observe()
		require.True(t, b.lease.CheckAcquire(clock.Now(), false).Allowed, ttl)
	}
}
