package failsafe

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// inlineHost completes background writes before the call that starts them returns.
type inlineHost struct{ sched.Host }

func (h inlineHost) Go(work func()) { h.Do(work) }

func openTestVoter(dir, boot string, clock dcs.Clock) *Voter {
	v := openVoter(testDisk(dir), testDisk(dir), "demo", boot, inlineHost{sched.New(clock)}, slog.New(slog.DiscardHandler), 8*time.Second)
	v.epochClosed.Store(true)
	return v
}

func joinedVoter(t *testing.T, dir string, clock *memory.ManualClock) *Voter {
	v := openTestVoter(dir, "boot", clock)
	v.observeLeaseRecord("7000000000000000001", "", lease.Stamp{Epoch: 1, Counter: 1}, false)
	require.True(t, v.Snapshot().HasJoined())
	clock.Advance(time.Minute)
	return v
}

func grantRequest(nonce string, counter uint64) lease.GrantRequest {
	return lease.GrantRequest{Holder: "a", Nonce: nonce, Stamp: lease.Stamp{Epoch: 1, Counter: counter},
		TTL: lease.Seconds(8 * time.Second)}
}

// Grants and votes are saved, so a reopened voter knows them.
func TestVoterRemembers(t *testing.T) {
	dir, clock := t.TempDir(), memory.NewManualClock()
	v := joinedVoter(t, dir, clock)
	require.True(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
	clock.Advance(3 * time.Second)
	v = openTestVoter(dir, "boot", clock)
	_, left := v.Snapshot().ActiveGrant(clock.Now())
	require.Equal(t, 5*time.Second, left)
	require.False(t, v.HandleVoteRequest(lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 2}}).Yes)
	clock.Advance(8 * time.Second)
	require.True(t, v.HandleVoteRequest(lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 2}}).Yes)
	v = openTestVoter(dir, "boot", clock)
	clock.Advance(lease.GrantDelay)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes, "a vote must survive a restart")
	require.True(t, v.HandleGrantRequest(grantRequest("n", 3)).Yes)
	require.NoError(t, os.Remove(filepath.Join(dir, "voter.json")))
	v = openTestVoter(dir, "boot", clock)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 9)).Yes, "no grants after the state was lost")
	require.False(t, v.HandleVoteRequest(lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 9}}).Yes)
}

// A disconnection that only the data directory holds also forbids grants after a restart (rule R15).
func TestNoGrantAfterDisconnectionInDataDirectory(t *testing.T) {
	dir, clock := t.TempDir(), memory.NewManualClock()
	v := joinedVoter(t, dir, clock)
	v.disk = testDisk(filepath.Join(dir, "missing"))
	q := grantRequest("n", 3)
	require.NoError(t, v.RecordDisconnect(t.Context(), q.Stamp, true))
	v = openTestVoter(dir, "boot", clock)
	clock.Advance(lease.GrantDelay)
	require.True(t, v.MustNotStream(q.Stamp))
	require.False(t, v.HandleGrantRequest(q).Yes)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
	require.True(t, v.HandleGrantRequest(grantRequest("n", 4)).Yes, "the holder has renewed its lease")
}

// A voter that cannot save its state still gives grants, but no consent to a Patroni leader.
func TestVoterThatCannotWrite(t *testing.T) {
	dir, clock := t.TempDir(), memory.NewManualClock()
	v := joinedVoter(t, dir, clock)
	require.NoError(t, os.RemoveAll(dir))
	require.True(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
	require.False(t, v.HandleVoteRequest(lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 9}}).Yes,
		"the restrictions of an unsaved state must still apply")
	clock.Advance(time.Minute)
	_, err := v.HandlePatroniRequest("p")
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A disconnection that the state directory could not save survives a restart (R15).
func TestDisconnectInDataDirectory(t *testing.T) {
	dataDir, clock, stamp := t.TempDir(), memory.NewManualClock(), lease.Stamp{Epoch: 1, Counter: 2}
	v := openTestVoter(dataDir, "boot", clock)
	v.disk = testDisk(filepath.Join(dataDir, "missing"))
	require.Error(t, v.RecordDisconnect(t.Context(), stamp, false))
	require.NoError(t, v.RecordDisconnect(t.Context(), stamp, true))
	v = openTestVoter(dataDir, "boot", clock)
	require.True(t, v.MustNotStream(stamp))
	require.False(t, v.MustNotStream(lease.Stamp{Epoch: 1, Counter: 3}))
}

func TestVoterFlags(t *testing.T) {
	v := joinedVoter(t, t.TempDir(), memory.NewManualClock())
	vote := lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 2}}
	v.epochClosed.Store(false)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
	require.False(t, v.HandleVoteRequest(vote).Yes)
	v.epochClosed.Store(true)
	v.failsafeEnabled.Store(false)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
	_, err := v.HandlePatroniRequest("p")
	require.ErrorIs(t, err, api.ErrFailsafeOff)
	v.failsafeEnabled.Store(true)
	v.isPrimary.Store(true)
	_, err = v.HandlePatroniRequest("p")
	require.ErrorIs(t, err, api.ErrPrimary)
	v.isPrimary.Store(false)

	require.NoError(t, v.BeginAcquire())
	_, err = v.HandlePatroniRequest("p")
	require.ErrorContains(t, err, "acquiring the lease")
	v.EndAcquire()
	_, err = v.HandlePatroniRequest("p")
	require.NoError(t, err)
	require.ErrorContains(t, v.BeginAcquire(), "Patroni leader")
	require.False(t, v.acquiring.Load())
	require.False(t, v.HandleVoteRequest(vote).Yes)
}

// State from another cluster is discarded.
func TestVoterOfAnotherCluster(t *testing.T) {
	clock := memory.NewManualClock()
	v := joinedVoter(t, t.TempDir(), clock)
	require.True(t, v.HandleVoteRequest(lease.VoteRequest{Stamp: lease.Stamp{Epoch: 9, Counter: 2}}).Yes)
	v.observeLeaseRecord("7000000000000000002", "", lease.Stamp{Epoch: 1, Counter: 1}, true)
	clock.Advance(time.Minute)
	require.False(t, v.Snapshot().HasJoined(), "a listed member must be added to the failsafe list again")
	v.observeLeaseRecord("7000000000000000002", "", lease.Stamp{Epoch: 1, Counter: 1}, false)
	require.Eventually(t, func() bool { return v.Snapshot().HasJoined() }, time.Minute, time.Millisecond)
	require.True(t, v.HandleGrantRequest(grantRequest("n", 2)).Yes)
}

// HandlePatroniRequest and BeginAcquire never both succeed, however they interleave.
func TestAcceptExcludesAcquire(t *testing.T) {
	dir := t.TempDir()
	for range 30 {
		v := joinedVoter(t, dir, memory.NewManualClock())
		done := make(chan bool)
		go func() { _, err := v.HandlePatroniRequest("p"); done <- err == nil }()
		took := v.BeginAcquire() == nil
		require.False(t, <-done && took)
		require.NoError(t, os.Remove(filepath.Join(dir, "voter.json")))
	}
}

// testDisk stores files in a directory.
type testDisk string

func (d testDisk) Load(name string) ([]byte, error) {
	return os.ReadFile(filepath.Join(string(d), name))
}

func (d testDisk) Save(_ context.Context, name string, b []byte) error {
	return os.WriteFile(filepath.Join(string(d), name), b, 0o600)
}

// A member without state waits for the configured ttl, even if the candidate's is shorter (R14).
func TestVoteWithoutState(t *testing.T) {
	clock := memory.NewManualClock()
	v := openTestVoter(t.TempDir(), "boot", clock)
	q := lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 2}, TTL: lease.Seconds(4 * time.Second)}
	v.hasOwnData.Store(true)
	clock.Advance(7 * time.Second)
	require.False(t, v.HandleVoteRequest(q).Yes)
	clock.Advance(time.Second)
	require.True(t, v.HandleVoteRequest(q).Yes)
	v.hasOwnData.Store(false)
	require.False(t, v.HandleVoteRequest(q).Yes)
}

// A member that started without data does not vote before it has joined, even after a clone and a restart (R14).
func TestClonedReplacementDoesNotVote(t *testing.T) {
	dir, clock := t.TempDir(), memory.NewManualClock()
	q := lease.VoteRequest{Stamp: lease.Stamp{Epoch: 1, Counter: 2}, TTL: lease.Seconds(8 * time.Second)}
	v := openTestVoter(dir, "boot", clock)
	v.markPossiblyReplacedMachine()
	for range 2 {
		v.hasOwnData.Store(true)
		clock.Advance(time.Minute)
		require.False(t, v.HandleVoteRequest(q).Yes)
		v = openTestVoter(dir, "boot", clock)
	}
	require.True(t, joinedVoter(t, dir, clock).HandleVoteRequest(q).Yes)
}

// State from another scope does not show which grants this member has given in the current one, so it counts as lost.
func TestVoterIgnoresAnotherScope(t *testing.T) {
	dir, clock := t.TempDir(), memory.NewManualClock()
	require.True(t, joinedVoter(t, dir, clock).HandleGrantRequest(grantRequest("n", 2)).Yes)
	v := openVoter(testDisk(dir), testDisk(dir), "other", "boot", inlineHost{sched.New(clock)}, slog.New(slog.DiscardHandler), 8*time.Second)
	v.epochClosed.Store(true)
	require.Zero(t, v.Snapshot().State().Known)
	require.False(t, v.HandleGrantRequest(grantRequest("n", 3)).Yes)
}
