package lease_test

import (
	"encoding/json"
	"fmt"
	"math/bits"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
)

func TestQuorums(t *testing.T) {
	for n, want := range [][2]int{1: {1, 1}, 2: {2, 1}, 3: {2, 2}, 4: {3, 2}, 5: {3, 3}} {
		if n == 0 {
			require.Zero(t, lease.FailsafeList{}.VoteQuorum())
			continue
		}
		l := lease.FailsafeList{Members: []string{"a", "b", "c", "d", "e"}[:n]}
		require.Equal(t, want, [2]int{l.GrantQuorum(), l.VoteQuorum()}, "%d members", n)
		l.HasPatroni = true
		require.Equal(t, 1, l.VoteQuorum(), "%d members, with Patroni", n)
	}
	// Every grant quorum intersects every vote quorum.
	for n := 1; n <= 5; n++ {
		l := lease.FailsafeList{Members: []string{"a", "b", "c", "d", "e"}[:n]}
		for p := range uint(1 << n) {
			for v := range uint(1 << n) {
				if bits.OnesCount(p) >= l.GrantQuorum() && bits.OnesCount(v) >= l.VoteQuorum() {
					require.NotZero(t, p&v)
				}
			}
		}
	}
}

// holding returns a holder h with the given failsafe list, and a candidate k.
func holding(t *testing.T, list ...string) (*memory.ManualClock, *member, *member) {
	clock := memory.NewManualClock()
	srv := faultydcs.NewServer(clock)
	h, k := newMember(t, clock, srv, "h", "nonce-h"), newMember(t, clock, srv, "k", "nonce-k")
	require.NoError(t, h.take(true))
	h.lease.SetFailsafe(true, 0)
	k.lease.SetFailsafe(true, 0)
	h.lease.SetDesiredFailsafeList(lease.FailsafeList{Members: list})
	for !h.lease.FailsafeListConverged() {
		h.observe()
		_, err := h.renew(ttl)
		require.NoError(t, err)
	}
	h.observe()
	k.observe()
	return clock, h, k
}

func (m *member) list() lease.FailsafeList {
	r, _, _, _ := m.lease.Record()
	return r.FailsafeList()
}

func TestListChangesOneAtATime(t *testing.T) {
	clock := memory.NewManualClock()
	h := newMember(t, clock, faultydcs.NewServer(clock), "h", "n")
	require.NoError(t, h.take(true))
	var seen []string
	step := func(want lease.FailsafeList) {
		h.lease.SetDesiredFailsafeList(want)
		for range 10 {
			if h.lease.FailsafeListConverged() {
				return
			}
			_, err := h.renew(ttl)
			require.NoError(t, err)
			seen = append(seen, h.list().String())
		}
		t.Fatal("the list did not converge")
	}
	step(lease.FailsafeList{Members: []string{"h", "b", "a"}})
	step(lease.FailsafeList{Members: []string{"c", "h", "b"}})
	step(lease.FailsafeList{Members: []string{"b", "c", "h", "p"}, HasPatroni: true})
	step(lease.FailsafeList{Members: []string{"b", "c", "h"}})
	step(lease.FailsafeList{})
	require.Equal(t, []string{
		"h", "a, h", "a, b, h", "a, b, c, h", "b, c, h", "b, c, h, p (with Patroni)", "b, c, h", "c, h", "h", "",
	}, seen)
}

func TestGrantsExtendDeadline(t *testing.T) {
	clock, h, _ := holding(t, "h", "k", "x")
	before := h.lease.Deadline()
	clock.Advance(4 * time.Second)
	r, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
	require.Equal(t, []string{"k", "x"}, r.Members)
	require.Equal(t, "nonce-h", r.Request.Nonce)
	sent := clock.Now()
	clock.Advance(time.Second)
	require.Zero(t, h.lease.FinishGrantRound(r), "one grant of three is not a quorum")
	require.Equal(t, before, h.lease.Deadline())
	r.AddGrant("k")
	require.True(t, r.HasQuorum())
	require.Equal(t, []string{"h", "k"}, r.GrantingMembers())
	require.Equal(t, sent+lease.Validity(ttl), h.lease.FinishGrantRound(r), "the deadline counts from before the first request")
	require.Zero(t, h.lease.FinishGrantRound(r), "settling a round twice must not extend the deadline")
	r2, err := h.lease.StartGrantRound(clock.Now(), 3*time.Second)
	require.NoError(t, err)
	r2.AddGrant("k")
	require.Zero(t, h.lease.FinishGrantRound(r2), "the deadline must never shrink")
	h.lease.MarkEpochClosed()
	r.AddGrant("x")
	require.Zero(t, h.lease.FinishGrantRound(r), "the epoch is closed")
	_, err = h.lease.StartGrantRound(clock.Now(), ttl)
	require.ErrorIs(t, err, lease.ErrNotHeld)
}

// An earlier process of the node may have sent a list that is still in flight, so grants count only after this process
// has renewed (R11).
func TestNoRoundBeforeARenewalOfThisProcess(t *testing.T) {
	clock, h, _ := holding(t, "h", "k", "x")
	epoch, _ := h.lease.LatestEpoch()
	l := lease.NewLease(lease.Identity{Name: "h", Nonce: "nonce-h"})
	l.ResumeEpoch(epoch, true, h.lease.Deadline())
	h.lease = l
	_, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.ErrorIs(t, err, lease.ErrNotObserved)
	h.observe()
	_, err = h.lease.StartGrantRound(clock.Now(), ttl)
	require.ErrorIs(t, err, lease.ErrNotRenewed)
	_, err = h.renew(ttl)
	require.NoError(t, err)
	_, err = h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
}

func TestNoGrantsWithoutList(t *testing.T) {
	clock, h, k := holding(t)
	_, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.ErrorIs(t, err, lease.ErrNoFailsafeList)
	clock.Advance(ttl)
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).Allowed, "no votes are needed")
}

// While a change of the list has an unknown outcome, both lists count (R12), whichever is in the record.
func TestUnconfirmedListWriteCountsBothLists(t *testing.T) {
	for _, c := range []struct {
		old, want lease.FailsafeList
		grants    []string
		enough    bool
	}{
		{lease.FailsafeList{Members: []string{"c", "h", "k"}}, lease.FailsafeList{Members: []string{"h", "k"}}, []string{"c"}, false},
		{lease.FailsafeList{Members: []string{"c", "h", "k"}}, lease.FailsafeList{Members: []string{"h", "k"}}, []string{"k"}, true},
		{lease.FailsafeList{Members: []string{"h", "k"}}, lease.FailsafeList{Members: []string{"c", "h", "k"}}, []string{"c"}, false},
		{lease.FailsafeList{Members: []string{"c", "h", "k"}}, lease.FailsafeList{Members: []string{"c", "h", "k"}, HasPatroni: true},
			[]string{"k"}, false},
		{lease.FailsafeList{Members: []string{"c", "h", "k"}}, lease.FailsafeList{Members: []string{"c", "h", "k"}, HasPatroni: true},
			[]string{"c", "k"}, false},
		{lease.FailsafeList{Members: []string{"h"}}, lease.FailsafeList{}, []string{"c", "k"}, false},
	} {
		for _, performed := range []bool{false, true} {
			t.Run(fmt.Sprint(c, performed), func(t *testing.T) {
				clock, h, _ := holding(t, c.old.Members...)
				h.lease.SetDesiredFailsafeList(c.want)
				step, err := h.lease.Renew(clock.Now(), h.session.ID(), ttl, nil)
				require.NoError(t, err)
				if performed {
					_, err = h.store.Commit(t.Context(), step.Txn)
					require.NoError(t, err)
				}
				h.lease.RecordOutcome(step, dcs.Result{}, dcs.ErrUnknown)
				require.False(t, h.lease.FailsafeListConverged())
				clock.Advance(time.Second)
				r, err := h.lease.StartGrantRound(clock.Now(), ttl)
				if err == nil {
					for _, p := range c.grants {
						r.AddGrant(p)
					}
					require.Equal(t, c.enough, h.lease.FinishGrantRound(r) != 0)
				} else {
					require.False(t, c.enough)
				}
				// Reading the same version does not rule out a late write. Any other version does.
				h.observe()
				_, err = h.renew(ttl)
				require.NoError(t, err)
				h.observe()
				require.Equal(t, c.want, h.list())
				require.True(t, h.lease.FailsafeListConverged())
			})
		}
	}
}

// A round that began under the old list does not extend the deadline if another list was sent meanwhile.
func TestListSentDuringARound(t *testing.T) {
	clock, h, _ := holding(t, "c", "h", "k")
	clock.Advance(time.Second)
	r, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
	r.AddGrant("c")
	h.lease.SetDesiredFailsafeList(lease.FailsafeList{Members: []string{"h", "k"}})
	_, err = h.lease.Renew(clock.Now(), h.session.ID(), ttl, nil)
	require.NoError(t, err)
	require.Zero(t, h.lease.FinishGrantRound(r))
	r.AddGrant("k")
	require.NotZero(t, h.lease.FinishGrantRound(r))
}

func TestVotesForAcquisition(t *testing.T) {
	clock, h, k := holding(t, "c", "h", "k")
	clock.Advance(ttl)
	got := k.lease.CheckAcquire(clock.Now(), false)
	require.False(t, got.Allowed)
	require.True(t, got.NeedVotes)
	require.Contains(t, got.Why, "0 of 2 required votes from c, h, k")
	b, needed := k.lease.Ballot(false)
	require.True(t, needed)
	require.Equal(t, []string{"c", "h", "k"}, b.Members)
	require.Equal(t, 2, b.Need)
	k.lease.AddVotes(b.Version, "c", "h")
	require.False(t, k.lease.CheckAcquire(clock.Now(), false).Allowed, "the candidate needs its own vote")
	k.lease.AddVotes(b.Version+100, "k")
	require.False(t, k.lease.CheckAcquire(clock.Now(), false).Allowed, "votes for another version")
	k.lease.AddVotes(b.Version, "k")
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).Allowed)
	h.open()
	h.observe()
	_, err := h.renew(ttl) // it is still alive
	require.NoError(t, err)
	k.observe()
	clock.Advance(ttl)
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).NeedVotes, "a new version of the record needs new votes")
	b, _ = k.lease.Ballot(false)
	k.lease.AddVotes(b.Version, "c", "k")
	require.NoError(t, k.take(false))
	require.Equal(t, []string{"c", "h", "k"}, k.list().Members, "an acquisition copies the list")
}

func TestNoVotesForAReleaseOrTheOwnRecord(t *testing.T) {
	_, h, k := holding(t, "c", "h", "k")
	h.lease.MarkEpochClosed()
	require.True(t, h.lease.CheckAcquire(0, false).Allowed, "R4c")
	step, err := h.lease.Release(lease.ProofEmpty, nil)
	require.NoError(t, err)
	_, err = h.send(step)
	require.NoError(t, err)
	k.observe()
	require.True(t, k.lease.CheckAcquire(0, false).Allowed, "R4a")
}

// R4d with R13: for an absent record, the copy of the list votes, and the votes close every epoch.
func TestVotesForAnAbsentRecord(t *testing.T) {
	clock, h, k := holding(t, "c", "h", "k")
	k.lease.SetLastSavedRevision(k.record().Revision())
	_, err := h.store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{dcs.Delete(lease.KeyLease),
		dcs.Delete(lease.KeyLeader)}})
	require.NoError(t, err)
	k.observe()
	clock.Advance(ttl)
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).NeedVotes)
	b, _ := k.lease.Ballot(false)
	require.EqualValues(t, 1, b.Request.Stamp.Epoch)
	v := joined()
	require.True(t, v.Vote(0, true, b.Request).Yes)
	require.False(t, v.Grant(0, true, ask("nonce-h", 1, 1<<60)).Yes)
	k.lease.SetFallbackVoters([]string{"k", "d", "e"})
	k.lease.AddVotes(b.Version, "c", "k")
	require.False(t, k.lease.CheckAcquire(clock.Now(), false).Allowed, "c is not in the copy")
	k.lease.AddVotes(b.Version, "e")
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).Allowed)

	fresh := newMember(t, clock, faultydcs.NewServer(clock), "z", "nonce-z")
	fresh.lease.SetFailsafe(true, 0)
	fresh.observe()
	clock.Advance(ttl)
	require.Contains(t, fresh.lease.CheckAcquire(clock.Now(), false).Why, "the failsafe member list is unknown")
	fresh.lease.SetFallbackVoters([]string{"c", "h", "k"})
	require.Contains(t, fresh.lease.CheckAcquire(clock.Now(), false).Why, "this node is not in the failsafe member list (c, h, k)")
}

// A candidate outside the list has no vote, so it needs a whole quorum from the others.
func TestVotesOfUnlistedCandidate(t *testing.T) {
	clock, _, k := holding(t, "c", "d", "h")
	clock.Advance(ttl)
	b, _ := k.lease.Ballot(false)
	k.lease.AddVotes(b.Version, "k", "c")
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).NeedVotes, "h may have the grant of d")
	k.lease.AddVotes(b.Version, "d")
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).Allowed)
}

// When an operator turns failsafe mode off, no votes are needed but the waiting time restarts.
func TestFailsafeOff(t *testing.T) {
	clock, _, k := holding(t, "c", "h", "k")
	clock.Advance(ttl)
	k.lease.SetFailsafe(false, clock.Now())
	require.Equal(t, ttl, k.lease.CheckAcquire(clock.Now(), false).In)
	clock.Advance(ttl)
	require.True(t, k.lease.CheckAcquire(clock.Now(), false).Allowed)
}

// A holder does not run on grants from the moment it knows of a Patroni member until a renewal has removed the mark.
func TestPatroniMemberSuspendsGrants(t *testing.T) {
	clock, h, _ := holding(t, "c", "h", "k")
	members := []string{"c", "h", "k"}
	requireSuspended := func(why string) {
		t.Helper()
		_, err := h.lease.StartGrantRound(clock.Now(), ttl)
		require.ErrorIs(t, err, lease.ErrGrantsSuspended, why)
	}
	clock.Advance(time.Second)
	r, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
	r.AddGrant("c")
	r.AddGrant("k")

	h.lease.SetDesiredFailsafeList(lease.FailsafeList{Members: members, HasPatroni: true})
	require.Zero(t, h.lease.FinishGrantRound(r), "the Patroni member appeared during the round")
	requireSuspended("the mark is not written yet")
	_, err = h.renew(ttl)
	require.NoError(t, err)
	h.lease.SetDesiredFailsafeList(lease.FailsafeList{Members: members})
	requireSuspended("the record still has the mark")

	_, err = h.renew(ttl)
	require.NoError(t, err)
	_, err = h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
}

// The mark is stored under the name "unanimous". If it were overlooked, the holder would run on a majority of grants
// while a candidate needs only its own vote.
func TestStoredPatroniMarkSuspendsGrants(t *testing.T) {
	const record = `{"format":1,"epoch":1,"holder":"h","nonce":"n","ttl":8,"state":"held","members":["h","k","p"]`
	for name, c := range map[string]struct{ record, pending string }{
		"record":  {record + `,"unanimous":true}`, `[]`},
		"pending": {record + `}`, `[{"replaced_version":1,"list":{"Members":["h","k","p"],"Unanimous":true},"ttl":8000000000}]`},
	} {
		memo := lease.FailsafeMemo{Record: []byte(c.record), Version: 1}
		require.NoError(t, json.Unmarshal([]byte(c.pending), &memo.Pending))
		l := lease.NewLease(lease.Identity{Name: "h", Nonce: "n"})
		l.ResumeEpoch(1, true, time.Second)
		l.ResumeFromFailsafeMemo(memo, 0)
		_, err := l.StartGrantRound(0, ttl)
		require.ErrorIs(t, err, lease.ErrGrantsSuspended, name)
	}
}

// A Patroni member asks for no votes, so a quorum without it does not suffice. p is in the failsafe key only.
func TestPossiblePatroniMembersMustGrant(t *testing.T) {
	clock, h, _ := holding(t, "h", "k", "x")
	h.lease.SetPossiblePatroniMembers([]string{"p", "x"})
	clock.Advance(time.Second)
	r, err := h.lease.StartGrantRound(clock.Now(), ttl)
	require.NoError(t, err)
	require.Equal(t, []string{"k", "p", "x"}, r.Members)
	require.Equal(t, 3, h.lease.GrantsNeeded())

	r.AddGrant("k")
	require.Equal(t, 2, r.MissingGrants())
	r.AddGrant("x")
	require.Equal(t, []string{"p"}, r.MembersWithoutGrant())
	require.Zero(t, h.lease.FinishGrantRound(r))

	r.AddGrant("p")
	h.lease.SetPossiblePatroniMembers([]string{"p", "q", "x"})
	require.Zero(t, h.lease.FinishGrantRound(r), "q appeared during the round")
	h.lease.SetPossiblePatroniMembers([]string{"p", "x"})
	require.Equal(t, r.Sent+lease.Validity(ttl), h.lease.FinishGrantRound(r))
}

// The grant of a member that is not in the list is needed in addition to the quorum.
func TestUnlistedPatroniMemberAddsToQuorum(t *testing.T) {
	_, h, _ := holding(t, "h", "k", "x")
	require.Equal(t, 2, h.lease.GrantsNeeded())
	h.lease.SetPossiblePatroniMembers([]string{"p"})
	require.Equal(t, 3, h.lease.GrantsNeeded())
}
