package lease_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/lease"
)

// A record that is older than one that other members know comes from a backup, and the waiting time restarts. A member
// that acquires the lease in such a DCS uses a rank above all known epochs.
func TestStaleRecord(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	backup := a.value(lease.KeyLease)
	for range 3 {
		a.renewed(t)
	}
	newest := a.stamp()
	require.Equal(t, "1.4", newest.String())
	a.delete(lease.KeyLeader)
	a.put(lease.KeyLease, backup)
	b.observe()
	clock.Advance(ttl) // b could acquire now, but a may have renewed after the version that b read
	require.True(t, b.lease.CheckAcquire(clock.Now(), false).Allowed)
	b.lease.ReportStamp(newest, clock.Now())
	b.observe()
	require.Zero(t, b.lease.NewerKnownStamp(), "a read that was sent earlier proves nothing")
	require.False(t, b.lease.CheckAcquire(clock.Now(), false).Allowed)
	clock.Advance(time.Second)
	b.observe()
	require.Equal(t, newest, b.lease.NewerKnownStamp())
	require.ErrorContains(t, b.take(false), "it has renewal 1, but renewal 4 was already seen); waited 0s of the 8s ttl")
	clock.Advance(ttl)
	require.NoError(t, b.take(false))
	require.Equal(t, "2.1", b.stamp().String())
	require.Zero(t, b.lease.NewerKnownStamp())
}

// A holder that was restored together with the DCS, or has acquired a restored record, raises its stamp above all that
// other members know. They then accept the record.
func TestHolderLearnsOfNewerWrites(t *testing.T) {
	clock, srv, a, b := pair(t)
	require.NoError(t, a.take(true))
	backup := a.value(lease.KeyLease)
	a.release()
	require.NoError(t, b.take(false))
	b.renewed(t)
	b.renewed(t)
	b.release()
	b.delete(lease.KeyLease) // the whole DCS is restored
	b.put(lease.KeyLease, backup)
	c := newMember(t, clock, srv, "c", "nonce-c") // has seen none of this
	c.observe()
	clock.Advance(ttl)
	require.NoError(t, c.take(false))
	clock.Advance(time.Second)
	c.renewed(t)
	b.observe()
	require.Equal(t, "2.4", b.lease.NewerKnownStamp().String(), "it has seen its own release")

	c.lease.ReportStamp(b.lease.NewerKnownStamp(), clock.Now())
	clock.Advance(time.Second)
	c.observe()
	require.Equal(t, lease.StatusHeld, c.lease.Status(c.session.ID()), "another member's report must not demote a leader")
	c.renewed(t)
	b.observe()
	require.Zero(t, b.lease.NewerKnownStamp())
	require.Equal(t, "3.3", c.stamp().String())
	c.release()
	require.NoError(t, b.take(false))
	epoch, _ := b.lease.LatestEpoch()
	require.EqualValues(t, 4, epoch, "its own guard has had no later epoch")
}

func (m *member) renewed(t *testing.T) {
	_, err := m.renew(ttl)
	require.NoError(t, err)
}

// stamp returns the stamp of the stored record.
func (m *member) stamp() lease.Stamp {
	r, err := lease.ParseRecord([]byte(m.value(lease.KeyLease)))
	require.NoError(m.t, err)
	return r.Stamp()
}

// An empty DCS starts a new cluster even if members remember an earlier record, because the DCS was lost or replaced.
// No member could vote, so they would otherwise wait forever.
func TestEmptyStoreIsNewAfterRestart(t *testing.T) {
	clock, _, a, _ := pair(t)
	a.lease.SetFailsafe(true, clock.Now())
	a.lease.ReportStamp(lease.Stamp{Epoch: 2, Counter: 5}, clock.Now())
	clock.Advance(time.Second)
	a.observe()
	_, _, ok, err := a.lease.Record()
	require.NoError(t, err, "a stale record is still readable")
	require.False(t, ok)
	require.NoError(t, a.take(true))
	require.Equal(t, "3.1", a.stamp().String())
}

// A guard that outlived its agent shows that the cluster existed, unless the data was restored during a pause. A record
// that this process has read always does.
func TestEmptyStoreWithSurvivingGuard(t *testing.T) {
	clock, _, a, b := pair(t)
	a.lease.ResumeEpoch(2, false, 0)
	a.observe()
	require.False(t, a.lease.CheckAcquire(clock.Now(), true).Allowed)
	a.lease.SetRestoredDuringPause(true)
	require.True(t, a.lease.CheckAcquire(clock.Now(), true).Allowed)

	require.NoError(t, b.take(true))
	a.observe()
	b.delete(lease.KeyLeader)
	b.delete(lease.KeyLease)
	a.observe()
	require.False(t, a.lease.CheckAcquire(clock.Now(), true).Allowed)
}

// The last holder finds an older record of its own. Another member may have acquired the lease in between.
func TestOwnRecordFromABackup(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	backup := a.value(lease.KeyLease)
	a.renewed(t)
	a.observe()
	b.observe()
	clock.Advance(ttl) // a cannot reach the DCS, and its guard fences the server
	a.lease.MarkEpochClosed()
	require.NoError(t, b.take(false))
	b.delete(lease.KeyLeader)
	b.put(lease.KeyLease, backup)
	require.ErrorIs(t, a.take(false), lease.ErrMayNotAcquire)
	require.Less(t, clock.Now(), b.lease.Deadline(), "b may still serve")
	clock.Advance(ttl)
	require.NoError(t, a.take(false))
}
