package replication

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestSenderCheck(t *testing.T) {
	// Steps are one second apart, and the member has two seconds to confirm. flushed is indexed by PID; 0 is absent.
	type step struct {
		flushed            [2]wal.LSN
		current, confirmed wal.LSN
		suspect            bool
	}
	for name, steps := range map[string][]step{
		"a verified connection survives a stalled agent": {
			{[2]wal.LSN{10}, 10, 10, false}, {[2]wal.LSN{20}, 20, 20, false}, {[2]wal.LSN{30}, 30, 0, false},
			{[2]wal.LSN{40}, 40, 0, false}, {[2]wal.LSN{50}, 50, 0, false}, {[2]wal.LSN{60}, 60, 0, false},
		},
		"a broken connection lingers next to its successor": {
			{[2]wal.LSN{10}, 10, 10, false}, {[2]wal.LSN{10, 10}, 10, 10, false}, {[2]wal.LSN{10, 20}, 20, 10, false},
			{[2]wal.LSN{10, 30}, 30, 20, false}, {[2]wal.LSN{10, 40}, 40, 30, false},
		},
		"a stale member key confirms nothing, which shows only after the timeout": {
			{[2]wal.LSN{10}, 10, 10, false}, {[2]wal.LSN{20}, 20, 10, false}, {[2]wal.LSN{30}, 30, 10, false},
			{[2]wal.LSN{40}, 40, 10, true},
		},
		"two servers stream, then the other one leaves": {
			{[2]wal.LSN{10, 10}, 10, 10, false}, {[2]wal.LSN{20, 20}, 20, 20, true}, {[2]wal.LSN{20}, 20, 20, true},
			{[2]wal.LSN{30}, 30, 30, false},
		},
		"two servers stream, then the member leaves": {
			{[2]wal.LSN{10, 10}, 10, 10, false}, {[2]wal.LSN{20, 20}, 20, 20, true}, {[2]wal.LSN{0, 30}, 30, 25, true},
			{[2]wal.LSN{0, 40}, 40, 25, true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var check senderIdentityCheck
			for i, s := range steps {
				var senders []postgres.Walsender
				for pid, flushed := range s.flushed {
					if flushed != 0 {
						senders = append(senders, postgres.Walsender{PID: pid, Flushed: flushed})
					}
				}
				now := time.Duration(i) * time.Second
				check.observe(senders, s.current, memberReport{streamed: s.confirmed, observedAt: now}, now, 2*time.Second)
				require.Equal(t, s.suspect, check.suspectedImpostor, "step %d", i)
			}
		})
	}
}

// A member whose HA loop waits for the DCS responds with an old position, which is no evidence against its connection.
func TestSenderCheckAwaitsCurrentPosition(t *testing.T) {
	var check senderIdentityCheck
	observe := func(flushed wal.LSN, observedAt, now time.Duration) bool {
		report := memberReport{streamed: 10, observedAt: observedAt}
		check.observe([]postgres.Walsender{{Flushed: flushed}}, flushed, report, now, 2*time.Second)
		return check.suspectedImpostor
	}
	require.False(t, observe(10, time.Second, time.Second))
	require.False(t, observe(20, time.Second, 2*time.Second))
	require.False(t, observe(30, time.Second, 9*time.Second))
	require.False(t, observe(30, 2050*time.Millisecond, 9*time.Second), "the member has not had its two seconds")
	require.True(t, observe(30, 9*time.Second, 10*time.Second))
}
