package failsafe

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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
