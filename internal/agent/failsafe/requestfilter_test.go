package failsafe

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/lease"
)

func TestDeletedHolderIsRefusedOnlyAfterRecentRead(t *testing.T) {
	const ttl = 30 * time.Second
	s := &filterState{knownPeers: knownPeers{LeaseHolder: "pg1", LeaseNonce: "n", Epoch: 1, MaxTTL: ttl}, readAt: time.Hour}
	q := lease.GrantRequest{Holder: "pg1", Nonce: "n", TTL: lease.Seconds(ttl), Stamp: lease.Stamp{Epoch: 1}}
	require.NoError(t, s.checkGrant(q, s.readAt))
	s.holderDeleted = true
	require.Error(t, s.checkGrant(q, s.readAt))
	require.NoError(t, s.checkGrant(q, s.readAt+ttl), "the DCS has been unreachable for a ttl")
}

func TestFailedSaveOfPeersIsRepeated(t *testing.T) {
	const ttl = 30 * time.Second
	dir := filepath.Join(t.TempDir(), "missing")
	open := func() *requestFilter {
		return openRequestFilter(testDisk(dir), inlineHost{sched.New(memory.NewManualClock())}, slog.New(slog.DiscardHandler), ttl)
	}
	state := &filterState{knownPeers: knownPeers{Members: []string{"pg2"}, MaxTTL: ttl}, peersLoaded: true}
	f := open()
	f.update(state)
	require.NoError(t, os.Mkdir(dir, 0o700))
	f.update(state)
	require.Equal(t, state, open().state.Load())
}
