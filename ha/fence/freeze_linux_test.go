package fence

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/fencerules"
)

// Freezing stops when the server exits, because the next server may reuse its process ID.
func TestFreezeEndsWithTheServer(t *testing.T) {
	server := exec.Command("/bin/bash", "-c", "(exec -a 'postgres: u d [local] idle' sleep 60) & wait")
	require.NoError(t, server.Start())
	t.Cleanup(func() {
		for _, pid := range append(children(server.Process.Pid), server.Process.Pid) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		_ = server.Wait()
	})
	g := &guard{clock: dcs.Boottime(), rules: fencerules.New(1)}
	now := g.clock.Now()
	require.NoError(t, g.applyOrFail(g.rules.Open(now, Term{Epoch: 1, Deadline: now + time.Second, HeadStart: time.Second})))
	g.rules.Started(server.Process.Pid, true, 1)
	g.apply(g.rules.Step(now, 1000))
	f := g.frozen
	require.Eventually(t, func() bool {
		for _, pid := range children(server.Process.Pid) {
			if stat := statOf(pid); stat != nil && stat[0] == "T" {
				return true
			}
		}
		return false
	}, 10*time.Second, time.Millisecond)
	g.apply(g.rules.Exited(Exit{PID: server.Process.Pid}))
	g.apply(g.rules.Left(g.clock.Now(), 0))
	require.False(t, f.finishPass(), "no further process may be stopped")
}
