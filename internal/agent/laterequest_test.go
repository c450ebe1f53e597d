package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestBlockedLoopDropsRequestsThatTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := bare(t, Config{})
		blocked, unblock := context.WithCancel(t.Context())
		n.inbox.PostExternal(func() { sched.Sleep(blocked, n.host, time.Hour) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, n.Restart(ctx, api.RestartRequest{}))
		require.Error(t, n.ScheduleRestart(api.RestartRequest{At: time.Now().Add(time.Hour)}))
		unblock()
		synctest.Wait()
		require.False(t, n.inbox.HasPending())
		require.Nil(t, n.requests.pendingRestart)
		require.Nil(t, n.requests.ScheduledRestart)
	})
}
