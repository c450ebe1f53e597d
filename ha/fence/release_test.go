//go:build linux

package fence_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/core/guardapi"
)

// releaseEnv makes the agent configure Options.Release.
const releaseEnv = "PGREGENT_TEST_MISSED"

// releaseOptions makes the guard start this binary shortly after the agent is killed.
func releaseOptions(dir string) fence.Options {
	return fence.Options{AwaitAgent: 200 * time.Millisecond, Release: fence.Program{
		Args: []string{os.Args[0], "release"}, Env: []string{"PGREGENT_TEST_SECRET=secret"}, Dir: dir}}
}

// recordRelease is the Options.Release program. It records the closed epoch, its environment and its process ID.
func recordRelease(e fence.ClosedEpoch) {
	text := fmt.Sprintf("%d %s %s %s %d\n", e.Epoch, e.Proof, e.Nonce, os.Getenv("PGREGENT_TEST_SECRET"), os.Getpid())
	if os.WriteFile("ended", []byte(text), 0o600) != nil {
		os.Exit(1)
	}
	<-time.After(time.Hour) // Without cgo, the runtime would take an empty select for a deadlock.
}

// If a killed agent does not return, the epoch closes before its deadline and the release program starts. The guard
// does not mistake that program for an orphan of PostgreSQL.
func TestReleaseAfterAgentLoss(t *testing.T) {
	dir := t.TempDir()
	began := time.Now()
	cmd := startAgent(t, dir, releaseEnv+"=1")
	require.NoError(t, cmd.Process.Kill())
	_ = cmd.Wait()
	var words []string
	require.Eventually(t, func() bool {
		b, _ := os.ReadFile(filepath.Join(dir, "ended"))
		words = strings.Fields(string(b))
		return strings.HasSuffix(string(b), "\n")
	}, 10*time.Second, 5*time.Millisecond)
	t.Logf("after %v", time.Since(began))

	g := connectOrSpawnGuard(t, dir)
	s := state(t, g)
	require.False(t, s.Open || s.Postmaster.Running || s.Orphans > 0, "%+v", s)
	require.Equal(t, []string{"1", "empty", s.Nonce, "secret"}, words[:4])

	awaitStandbySignal(t, g)
	pid, err := g.Start(ctx(t), sleeper())
	require.NoError(t, err, "the release program does not count as a server process")
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	require.NoError(t, err)
	require.NotContains(t, string(environ), "secret")
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeKill), "the release program does not delay the stop")
	releaser, err := strconv.Atoi(words[4])
	require.NoError(t, err)
	require.True(t, fence.Alive(releaser), "the release program was not killed")
	require.NoError(t, syscall.Kill(releaser, syscall.SIGKILL))
	require.Eventually(t, func() bool { return syscall.Kill(releaser, 0) != nil }, 5*time.Second, time.Millisecond,
		"the guard reaps the release program")
}

// After a reboot, a full state directory must not prevent the start of the guard.
func TestGuardStartsWithoutSavingItsNonce(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Symlink("/dev/full", filepath.Join(dir, "guard.nonces.tmp")))
	require.NotEmpty(t, state(t, connectOrSpawnGuard(t, dir)).Nonce)
}
