//go:build linux

package fence_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// agentEnv makes this binary an agent that connects to the guard of a directory, opens an epoch and hangs.
const agentEnv = "PGREGENT_TEST_AGENT"

// noMainEnv makes this binary a program that does not call fence.Main.
const noMainEnv = "PGREGENT_TEST_NO_MAIN"

func TestMain(m *testing.M) {
	if dir := os.Getenv(noMainEnv); dir != "" {
		_, err := guardclient.Open(context.Background(), guardclient.Config{Dir: dir})
		fmt.Println(err)
		os.Exit(0)
	}
	fence.Main()
	if e, ok := fence.ClosedEpochFromEnv(); ok {
		recordRelease(e)
	}
	if dir := os.Getenv(agentEnv); dir != "" {
		agent(dir)
	}
	if os.Geteuid() == 0 {
		p := pgtest.Privileges{Caps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_SYS_NICE}, Network: true,
			Cgroup: true}
		if code := pgtest.MainPrivileged(m, p); code != 0 {
			os.Exit(code)
		}
	}
	os.Exit(postgrestest.Main(m))
}

// agent starts "sleep" in an epoch of 1.5 s and then blocks until it is killed.
func agent(dir string) {
	ctx := context.Background()
	var o fence.Options
	if os.Getenv(releaseEnv) != "" {
		o = releaseOptions(dir)
	}
	g, err := guardclient.Open(ctx, guardclient.Config{Dir: dir, Options: o})
	if err != nil {
		fmt.Println("error", err)
		os.Exit(1)
	}
	must := func(err error) {
		if err != nil {
			fmt.Println("error", err)
			os.Exit(1)
		}
	}
	must(g.OpenEpoch(ctx, guardapi.Term{Epoch: 1, Deadline: dcs.Boottime().Now() + 1500*time.Millisecond,
		HeadStart: 300 * time.Millisecond}))
	_, err = g.Start(ctx, guardapi.StartRequest{Path: "/bin/sleep", Args: []string{"600"}, Dir: "/", Primary: true,
		Epoch: 1})
	must(err)
	fmt.Println("ready")
	select {}
}

func connectOrSpawnGuard(t testing.TB, dir string) *guardclient.Guard {
	t.Helper()
	g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { end(g) })
	return g
}

// awaitStandbySignal waits until standby.signal is written for the last primary. Until then, the guard starts no other server.
func awaitStandbySignal(t *testing.T, g *guardclient.Guard) {
	t.Helper()
	require.Eventually(t, func() bool { return state(t, g).Postmaster.StandbySignalWritten }, time.Minute, 2*time.Millisecond)
}

func ctx(t testing.TB) context.Context {
	c, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	t.Cleanup(cancel)
	return c
}

func state(t *testing.T, g *guardclient.Guard) guardapi.State {
	t.Helper()
	s, err := g.State(ctx(t))
	require.NoError(t, err)
	return s
}

func await(t *testing.T, g *guardclient.Guard, kind guardapi.EventKind) guardapi.Event {
	t.Helper()
	deadline := time.After(20 * time.Second)
	for {
		select {
		case e, ok := <-g.Events():
			require.True(t, ok, "the guard exited while waiting for %s", kind)
			if e.Kind == kind {
				return e
			}
		case <-deadline:
			t.Fatalf("no event %s", kind)
		}
	}
}

func sleeper() guardapi.StartRequest {
	return guardapi.StartRequest{Path: "/bin/sleep", Args: []string{"600"}, Dir: "/"}
}

func TestStartStop(t *testing.T) {
	g := connectOrSpawnGuard(t, t.TempDir())
	pid, err := g.Start(ctx(t), sleeper())
	require.NoError(t, err)
	require.Equal(t, guardapi.Postmaster{Running: true, PID: pid}, state(t, g).Postmaster)
	_, err = g.Start(ctx(t), sleeper())
	require.ErrorIs(t, err, guardapi.ErrRunning)
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeImmediate))
	e := await(t, g, guardapi.EventExit)
	require.Equal(t, int(syscall.SIGQUIT), e.Signal)
	require.False(t, state(t, g).Postmaster.Running)
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeFast), "stopping without a server succeeds")

	_, err = g.Start(ctx(t), guardapi.StartRequest{Path: "/no/such/program"})
	require.ErrorContains(t, err, "/no/such/program")
}

// A primary starts only in the open epoch and before its deadline; epochs only increase and never reopen (rule R7).
func TestEpochRules(t *testing.T) {
	g := connectOrSpawnGuard(t, t.TempDir())
	now := dcs.Boottime().Now
	primary := sleeper()
	primary.Primary, primary.Epoch = true, 1
	_, err := g.Start(ctx(t), primary)
	require.ErrorIs(t, err, guardapi.ErrNoEpoch)
	require.EqualError(t, err, "fence: the epoch is not open, or its deadline has passed: epoch 1 is not open")
	require.ErrorIs(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: now() + time.Hour, HeadStart: 0}),
		guardapi.ErrNoEpoch)

	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 1, Deadline: now() + time.Hour, HeadStart: time.Second}))
	require.ErrorIs(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 1, Deadline: now() + time.Hour, HeadStart: time.Second}),
		guardapi.ErrNoEpoch)
	_, err = g.Start(ctx(t), primary)
	require.NoError(t, err)
	require.NoError(t, g.CloseEpoch(ctx(t), 1), "closing the epoch kills its primary")
	s := state(t, g)
	require.False(t, s.Open)
	require.False(t, s.Postmaster.Running)
	require.ErrorIs(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: now() + time.Hour, HeadStart: 0}),
		guardapi.ErrNoEpoch)
	require.ErrorIs(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 1, Deadline: now() + time.Hour, HeadStart: 0}),
		guardapi.ErrNoEpoch, "a closed epoch must not reopen")

	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: now() - time.Second, HeadStart: 0}))
	primary.Epoch = 2
	awaitStandbySignal(t, g)
	_, err = g.Start(ctx(t), primary)
	require.ErrorIs(t, err, guardapi.ErrNoEpoch, "the epoch's deadline has passed")
	_, err = g.Start(ctx(t), sleeper())
	require.NoError(t, err, "a replica needs no epoch")
	require.ErrorIs(t, g.AllowPromote(ctx(t), 2), guardapi.ErrNoEpoch)
}

// After Close returns, the guard accepts the next agent, even from the same process.
func TestReopenAfterClose(t *testing.T) {
	dir := t.TempDir()
	for i := range 300 {
		g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
		require.NoError(t, err, i)
		if i == 299 {
			require.NoError(t, g.Shutdown(ctx(t)))
		}
		require.NoError(t, g.Close())
	}
}

// startAgent starts an agent process and waits until it has a primary.
func startAgent(t *testing.T, dir string, env ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(append(os.Environ(), agentEnv+"="+dir), env...)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	line := make([]byte, 200)
	n, err := out.Read(line)
	require.NoError(t, err)
	require.Equal(t, "ready", strings.TrimSpace(string(line[:n])))
	return cmd
}

// If the agent dies, the guard stops the primary at the deadline (hazard A1).
func TestDeadlineAfterTheAgentIsKilled(t *testing.T) {
	dir := t.TempDir()
	began := time.Now()
	cmd := startAgent(t, dir)
	ready := time.Now() // The agent has set the deadline between these two times.

	second, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
	require.ErrorIs(t, err, guardapi.ErrInUse)
	require.ErrorContains(t, err, strconv.Itoa(cmd.Process.Pid))
	require.Nil(t, second)

	require.NoError(t, cmd.Process.Kill())
	_ = cmd.Wait()
	var g *guardclient.Guard
	require.Eventually(t, func() bool { // until the guard notices that the agent is gone
		g, err = guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
		return err == nil
	}, 5*time.Second, 5*time.Millisecond)
	t.Cleanup(func() { _ = g.Shutdown(ctx(t)); _ = g.Close() })
	s := state(t, g)
	require.True(t, s.Postmaster.Running && s.Open, "the guard and its child outlive the agent: %+v", s)
	require.True(t, await(t, g, guardapi.EventExit).Fenced)
	await(t, g, guardapi.EventFenced)
	require.GreaterOrEqual(t, time.Since(began), time.Second, "not before the head start")
	require.Less(t, time.Since(ready), 2*time.Second)
	require.False(t, state(t, g).Open)
}

// A child that survives its postmaster is killed before the guard reports EventEmpty (hazard A4).
func TestOrphans(t *testing.T) {
	g := connectOrSpawnGuard(t, t.TempDir())
	pid, err := g.Start(ctx(t), guardapi.StartRequest{Path: "/bin/sh", Args: []string{"-c", "setsid sleep 601 & wait"},
		Dir: "/", Env: os.Environ()})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(childPIDs(pid)) == 1 }, 5*time.Second, 5*time.Millisecond)
	orphan := childPIDs(pid)[0]
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	require.False(t, await(t, g, guardapi.EventExit).Fenced)
	await(t, g, guardapi.EventEmpty)
	require.ErrorIs(t, syscall.Kill(orphan, 0), syscall.ESRCH)
	s := state(t, g)
	require.False(t, s.Postmaster.Running)
	require.Zero(t, s.Orphans)
}

func childPIDs(parent int) []int {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", parent, parent))
	var out []int
	for f := range strings.FieldsSeq(string(b)) {
		pid, _ := strconv.Atoi(f)
		out = append(out, pid)
	}
	return out
}

// If the guard dies, its child exits and the agent is notified.
func TestGuardKilled(t *testing.T) {
	g := connectOrSpawnGuard(t, t.TempDir())
	pid, err := g.Start(ctx(t), sleeper())
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(state(t, g).PID, syscall.SIGKILL))
	await(t, g, guardapi.EventGuardLost)
	_, err = g.State(ctx(t))
	require.ErrorIs(t, err, guardapi.ErrGuardLost)
	require.Eventually(t, func() bool {
		var status syscall.WaitStatus
		got, err := syscall.Wait4(pid, &status, syscall.WNOHANG, nil) // this test is the subreaper
		return got == pid || err != nil
	}, 5*time.Second, 5*time.Millisecond)
}

// A guard that loses the CPU at any point of a reply keeps its agent.
func TestStalledGuardKeepsConnection(t *testing.T) {
	g := connectOrSpawnGuard(t, t.TempDir())
	pid := state(t, g).PID
	var done atomic.Bool
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			var err error
			for err == nil && !done.Load() {
				_, err = g.State(t.Context())
			}
			assert.NoError(t, err)
		})
	}
	for range 100 {
		assert.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
		time.Sleep(25 * time.Millisecond) //nolint:forbidigo // The length of the injected stall.
		assert.NoError(t, syscall.Kill(pid, syscall.SIGCONT))
		time.Sleep(time.Millisecond) //nolint:forbidigo // The time between stalls.
	}
	done.Store(true)
	callers.Wait()
}

// Protocol violations do not affect the connected agent.
func TestGarbageOnTheSocket(t *testing.T) {
	dir := t.TempDir()
	g := connectOrSpawnGuard(t, dir)
	for _, garbage := range []string{"\n", "{}\n", "GET / HTTP/1.1\r\n\r\n", `{"id":1,"op":"start"}` + "\n",
		strings.Repeat("x", 2<<20)} {
		cmd := exec.Command("python3", "-c", `
import socket,sys
s=socket.socket(socket.AF_UNIX); s.settimeout(5); s.connect(sys.argv[1])
try:
    s.sendall(sys.stdin.buffer.read()); s.recv(100)
except OSError: pass
`, filepath.Join(dir, "guard.sock"))
		cmd.Stdin = strings.NewReader(garbage)
		require.NoError(t, cmd.Run())
	}
	require.NotZero(t, state(t, g).PID)
}

// An agent that connects while the guard is exiting gets a new guard.
func TestOpenWhileGuardExits(t *testing.T) {
	dir := t.TempDir()
	for range 20 {
		g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
		require.NoError(t, err)
		require.NoError(t, g.Shutdown(ctx(t)))
		_ = g.Close()
	}
	connectOrSpawnGuard(t, dir)
}

// A program that does not call fence.Main gets an error instead of starting itself recursively.
func TestOpenWithoutMain(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), noMainEnv+"="+dir)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err)
	require.Contains(t, string(out), "does not call fence.Main()")
	require.NoFileExists(t, filepath.Join(dir, "guard.log"), "no guard may be started")
}

func TestFindPostmaster(t *testing.T) {
	dir := t.TempDir()
	_, ok := fence.FindPostmaster(dir)
	require.False(t, ok)
	cmd := exec.Command("/bin/sleep", "600")
	cmd.Dir = dir
	require.NoError(t, cmd.Start())
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	for content, want := range map[string]bool{"": false, "garbage": false, "1\n": false,
		strconv.Itoa(os.Getpid()): false, strconv.Itoa(cmd.Process.Pid) + "\nx": true} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "postmaster.pid"), []byte(content), 0o600))
		pid, ok := fence.FindPostmaster(dir)
		require.Equal(t, want, ok, "%q", content)
		if ok {
			require.Equal(t, cmd.Process.Pid, pid)
		}
	}
	require.NoError(t, cmd.Process.Kill())
	<-ended
	_, ok = fence.FindPostmaster(dir)
	require.False(t, ok, "gone")
}
