package lease_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/lease"
)

// A record that is older than one that others know of is from a backup of the store, and is waited for from then on.
// Who takes in such a store ranks above all that is known.
func TestOlderThanOthersKnow(t *testing.T) {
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
	b.look()
	clock.Advance(ttl) // b would take now, but a may have renewed after what b has read
	require.True(t, b.lease.Takeable(clock.Now(), false).Allowed)
	b.lease.KnowStamp(newest, clock.Now())
	b.look()
	require.Zero(t, b.lease.Outdated(), "a request that was sent before says nothing")
	require.False(t, b.lease.Takeable(clock.Now(), false).Allowed)
	clock.Advance(time.Second)
	b.look()
	require.Equal(t, newest, b.lease.Outdated())
	require.ErrorContains(t, b.take(false), "it is renewal 1, and renewal 4 is known, unchanged for 0s of 8s")
	clock.Advance(ttl)
	require.NoError(t, b.take(false))
	require.Equal(t, "2.1", b.stamp().String())
	require.Zero(t, b.lease.Outdated())
}

// A holder that was restored from a backup together with the store, or has taken what was, makes its record newer than
// all that others know of. They accept it then.
func TestHolderHearsOfNewerWrites(t *testing.T) {
	clock, srv, a, b := pair(t)
	require.NoError(t, a.take(true))
	backup := a.value(lease.KeyLease)
	a.release()
	require.NoError(t, b.take(false))
	b.renewed(t)
	b.renewed(t)
	b.release()
	b.delete(lease.KeyLease) // the whole store comes back
	b.put(lease.KeyLease, backup)
	c := newMember(t, clock, srv, "c", "nonce-c") // which has seen nothing of all this
	c.look()
	clock.Advance(ttl)
	require.NoError(t, c.take(false))
	clock.Advance(time.Second)
	c.renewed(t)
	b.look()
	require.Equal(t, "2.4", b.lease.Outdated().String(), "it has seen its own release")

	c.lease.KnowStamp(b.lease.Outdated(), clock.Now())
	clock.Advance(time.Second)
	c.look()
	require.Equal(t, lease.StandingMine, c.lease.Standing(c.session.ID()), "nobody demotes a leader by hearsay")
	c.renewed(t)
	b.look()
	require.Zero(t, b.lease.Outdated())
	require.Equal(t, "3.3", c.stamp().String())
	c.release()
	require.NoError(t, b.take(false))
	epoch, _ := b.lease.Open()
	require.EqualValues(t, 4, epoch, "its own guard has had no later one")
}

func (m *member) renewed(t *testing.T) {
	_, err := m.renew(ttl)
	require.NoError(t, err)
}

// stamp is the stored record's.
func (m *member) stamp() lease.Stamp {
	r, err := lease.ParseRecord([]byte(m.value(lease.KeyLease)))
	require.NoError(m.t, err)
	return r.Stamp()
}

// In a store without any key a cluster begins anew, also where its members remember an earlier record: the store was
// lost or is another one. Nobody could vote, so they would wait for ever.
func TestEmptyStoreIsNewToWhoWasStarted(t *testing.T) {
	clock, _, a, _ := pair(t)
	a.lease.SetFailsafe(true, clock.Now())
	a.lease.KnowStamp(lease.Stamp{Epoch: 2, Counter: 5}, clock.Now())
	clock.Advance(time.Second)
	a.look()
	_, _, ok, err := a.lease.Record()
	require.NoError(t, err, "it is not unreadable")
	require.False(t, ok)
	require.NoError(t, a.take(true))
	require.Equal(t, "3.1", a.stamp().String())
}

// The last holder here finds an older record of its own: nobody knows who has taken the lease between the two.
func TestOwnRecordFromABackup(t *testing.T) {
	clock, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	backup := a.value(lease.KeyLease)
	a.renewed(t)
	a.look()
	b.look()
	clock.Advance(ttl) // a does not reach the store, and its guard ends what ran
	a.lease.Close()
	require.NoError(t, b.take(false))
	b.delete(lease.KeyLeader)
	b.put(lease.KeyLease, backup)
	require.ErrorIs(t, a.take(false), lease.ErrMayNotTake)
	require.Less(t, clock.Now(), b.lease.Deadline(), "b may still serve")
	clock.Advance(ttl)
	require.NoError(t, a.take(false))
}
