package agent_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/lease"
)

// A flood of forged requests is refused and leaves one log entry per interval.
func TestForgedRequestsAreLogged(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		n := b.replica()
		entries := func() int { return strings.Count(n.logged.String(), "sender=intruder") }
		stamp := lease.Stamp{Epoch: 2, Counter: 1}
		for want := 1; want <= 2; want++ {
			for range 50 {
				q := lease.GrantRequest{Holder: "intruder", Nonce: "n", Stamp: stamp, TTL: lease.Seconds(time.Second)}
				require.False(t, n.node.Grant(q).Yes)
				require.False(t, n.node.Vote(lease.VoteRequest{Candidate: "intruder", Stamp: stamp}).Yes)
				_, err := n.node.AcceptPatroniFailsafe("intruder")
				require.Error(t, err)
			}
			<-time.After(time.Minute)
			require.Equal(t, want, entries())
		}
	})
}

// Clients that keep sending votes for the current record under a member's name do not stop the leader at the next DCS
// outage.
func TestForgedVotesForCurrentRecord(t *testing.T) {
	inBubble(t, nil, func(t *testing.T, b *bubble) {
		b.until("the failsafe list is complete", 40*time.Second, func() bool { return len(b.listed()) == 3 })
		leader := b.leader()
		stamp := func(n *bubbleNode) lease.Stamp {
			item, _ := n.node.Report().Snapshot.Item(lease.KeyLease)
			record, err := lease.ParseRecord(item.Value)
			require.NoError(t, err)
			return record.Stamp()
		}
		// A member that has only just started cannot tell how old the record is.
		for range 2 {
			last := stamp(leader)
			for _, n := range b.nodes {
				b.until("a renewal is seen", 20*time.Second, func() bool { return stamp(n).Compare(last) > 0 })
			}
		}
		for range 100 {
			<-time.After(110 * time.Millisecond)
			for _, n := range b.nodes {
				require.False(t, n.node.Vote(lease.VoteRequest{Candidate: leader.name, Stamp: stamp(leader)}).Yes)
			}
		}
		b.freeze()
		require.Zero(t, b.outage(20*time.Second), b.status())
	})
}
