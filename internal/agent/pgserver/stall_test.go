package pgserver

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/postgres"
)

// manualClock is a Host that only tells the time.
type manualClock struct {
	sched.Host
	now time.Duration
}

func (c *manualClock) Now() time.Duration { return c.now }

// A WAL receiver can disconnect and reconnect while the loop waits for one read of the DCS, in less than loop_wait. If the
// leader has replaced its WAL meanwhile, the replica must compare its WAL again (invariant I10).
func TestDisconnectDuringDCSRead(t *testing.T) {
	for _, c := range []struct {
		what                   string
		streaming, walReplaced bool
		readTakes              time.Duration
		wantUpstreamLost       bool
	}{
		{"the loop missed the disconnection", false, true, 6 * time.Second, true},
		{"the leader kept its WAL", false, false, 6 * time.Second, false},
		{"the loop reacted in time", false, true, 100 * time.Millisecond, false},
		{"the receiver stayed connected", true, true, 6 * time.Second, false},
	} {
		t.Run(c.what, func(t *testing.T) {
			clock := &manualClock{now: time.Minute}
			s := &Server{Env: component.Env{Host: clock}, config: &settings.Config{}}
			s.config.LoopWait = 10 * time.Second
			s.RequireWALCheckAfterStall(clock.now, false)

			clock.now += time.Second
			sent := clock.now
			s.loopStall.recordObservation(clock.now,
				postgres.Status{Responding: true, Role: postgres.RoleReplica, FollowsHost: "a", Streaming: c.streaming})
			clock.now += c.readTakes
			s.RequireWALCheckAfterStall(sent, c.walReplaced)
			require.Equal(t, c.wantUpstreamLost, s.UpstreamLost)
		})
	}
}
