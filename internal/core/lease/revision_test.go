package lease_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// record returns the stored record.
func (m *member) record() lease.Record {
	r, err := lease.ParseRecord([]byte(m.value(lease.KeyLease)))
	require.NoError(m.t, err)
	return r
}

func TestSupersedes(t *testing.T) {
	at := func(epoch, counter uint64, nonce string, incarnations ...string) lease.Revision {
		return lease.Revision{Incarnations: incarnations, Stamp: lease.Stamp{Epoch: epoch, Counter: counter}, Guard: nonce}
	}
	for name, tc := range map[string]struct {
		a, b    lease.Revision
		ordered bool
	}{
		"renewal":                      {at(1, 2, "a", "x"), at(1, 1, "a", "x"), true},
		"acquisition":                  {at(2, 1, "b", "x"), at(1, 9, "a", "x"), true},
		"incarnation with lower epoch": {at(2, 1, "b", "x", "y"), at(7, 1, "a", "x"), true},
		"same write":                   {at(1, 1, "a", "x"), at(1, 1, "a", "x"), false},
		"epoch used twice":             {at(2, 9, "a", "x"), at(2, 1, "b", "x"), false},
		"two branches":                 {at(9, 1, "a", "x", "y"), at(2, 1, "b", "x", "z"), false},
		"another cluster":              {at(9, 1, "a", "x"), at(1, 1, "b", "y"), false},
	} {
		require.Equal(t, tc.ordered, tc.a.Supersedes(tc.b), name)
		require.False(t, tc.b.Supersedes(tc.a), name)
	}
}

// Only the acquisition of a record that may come from a backup begins an incarnation (R17).
func TestIncarnations(t *testing.T) {
	_, _, a, b := pair(t)
	require.NoError(t, a.take(true))
	a.release()
	backup := a.value(lease.KeyLease)
	for range 3 {
		require.NoError(t, a.take(false))
		a.release()
	}
	forgotten := a.record()
	require.Len(t, forgotten.Incarnations, 1)

	b.put(lease.KeyLease, backup)
	b.lease.SetRecordEvidence(lease.EvidenceNone)
	require.NoError(t, b.take(false))
	require.Less(t, b.record().Epoch, forgotten.Epoch)
	require.True(t, b.record().Revision().Supersedes(forgotten.Revision()))

	for range 100 {
		b.release()
		require.NoError(t, b.take(false))
	}
	require.Len(t, b.record().Incarnations, 16)
}

// A renewal or an acquisition ends the mark of a record that was written back, and a release does not (R16).
func TestRestoredMark(t *testing.T) {
	_, _, a, _ := pair(t)
	writeBack := func() {
		r := a.record()
		r.RestoredAt = r.Stamp()
		value, err := r.Encode()
		require.NoError(t, err)
		a.put(lease.KeyLease, string(value))
		a.observe()
	}
	require.NoError(t, a.take(true))
	writeBack()
	_, err := a.renew(ttl)
	require.NoError(t, err)
	require.False(t, a.record().IsRestored())
	writeBack()
	a.release()
	require.True(t, a.record().IsRestored())
	require.NoError(t, a.take(false))
	require.False(t, a.record().IsRestored())
}

func TestEvidenceDecidesOnVotes(t *testing.T) {
	clock, _, k := holding(t, "c", "h", "k")
	needsVotes := func(e lease.NewestRecordEvidence) bool {
		k.observe()
		k.lease.SetRecordEvidence(e)
		return k.lease.CheckAcquire(clock.Now(), false).NeedVotes
	}
	clock.Advance(ttl)
	require.True(t, needsVotes(lease.EvidenceObserved))
	require.False(t, needsVotes(lease.EvidenceUnanimous))
	require.True(t, needsVotes(lease.EvidenceNone))
}
