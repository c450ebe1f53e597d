//go:build linux

package fence_test

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
)

// signalIgnoringServer returns a server that logs the signals it receives, with CLOCK_BOOTTIME timestamps, and ignores
// all that it can.
func signalIgnoringServer(t *testing.T) (guardapi.StartRequest, func() []string) {
	file := filepath.Join(t.TempDir(), "signals")
	script := `for s in INT QUIT TERM; do trap "cut -d' ' -f1 /proc/uptime | sed s/^/$s./ >> ` + file + `" $s; done
		: > ` + file + `; while :; do sleep 0.02; done`
	return guardapi.StartRequest{Path: "/bin/bash", Args: []string{"-c", script}, Dir: "/", Env: os.Environ(),
			Primary: true, Epoch: 1}, func() []string {
			b, _ := os.ReadFile(file)
			return strings.Fields(string(b))
		}
}

// The guard sends SIGINT one head start before the deadline, SIGQUIT at the deadline and SIGKILL 200 ms later. The
// epoch closes only after the last process exits. The server inherits none of the guard's descriptors.
//
//make:alone
func TestEscalation(t *testing.T) {
	g, _, deadline := openFor(t, "", fence.Options{}, 2*time.Second)
	req, signals := signalIgnoringServer(t)
	pid, err := g.Start(ctx(t), req)
	require.NoError(t, err)
	fds, err := os.ReadDir("/proc/" + strconv.Itoa(pid) + "/fd")
	require.NoError(t, err)
	for _, fd := range fds {
		to, _ := os.Readlink("/proc/" + strconv.Itoa(pid) + "/fd/" + fd.Name())
		require.NotContains(t, to, "socket:", fd.Name())
		require.NotContains(t, to, "pipe:", fd.Name()+": its output is never a pipe to agent or guard")
	}
	require.Eventually(t, func() bool { return len(signals()) == 1 }, 5*time.Second, time.Millisecond)
	fast := dcs.Boottime().Now()
	require.True(t, strings.HasPrefix(signals()[0], "INT."))
	require.InDelta(t, -500, (fast - deadline).Milliseconds(), 100)
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline + time.Hour}),
		"the epoch is still open")
	deadline = fast + 3*time.Second
	require.Eventually(t, func() bool { return len(signals()) == 2 }, 5*time.Second, time.Millisecond)
	immediate := dcs.Boottime().Now()
	require.True(t, strings.HasPrefix(signals()[1], "QUIT."))
	require.InDelta(t, 0, (immediate - deadline).Milliseconds(), 100,
		"after a late renewal, the fast shutdown gets three seconds in total")
	await(t, g, guardapi.EventEmpty)
	require.InDelta(t, 200, (dcs.Boottime().Now() - deadline).Milliseconds(), 100)
	require.True(t, state(t, g).Open, "an extended epoch without a server must stay open")
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: dcs.Boottime().Now()}),
		"every shortening is accepted")
	await(t, g, guardapi.EventFenced)
	require.False(t, state(t, g).Open)
}

// Sessions that are too many to exit before the deadline are frozen, and killed half a head start later. Hundreds of
// exiting sessions would starve the guard of CPU.
//
//make:alone
func TestEscalationWithManySessions(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{}, time.Minute)
	req, signals := signalIgnoringServer(t)
	n := 30 * runtime.GOMAXPROCS(0) // 20 ms each are more than the head start of 500 ms
	req.Args[1] = fmt.Sprintf("for i in {1..%d}; do exec -a 'postgres: u d 10.0.0.1(99) idle' sleep 600 & done; ", n) +
		"exec -a 'postgres: logger ' sleep 600 & exec -a 'postgres: walsender u 10.0.0.1(99) streaming 0/1' sleep 600 & " + req.Args[1]
	pid, err := g.Start(ctx(t), req)
	require.NoError(t, err)
	// count returns how many children have the title prefix, and how many of those are stopped.
	count := func(title string) (all, stopped int) {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
		for _, child := range strings.Fields(string(b)) {
			if is, _ := os.ReadFile("/proc/" + child + "/cmdline"); strings.HasPrefix(string(is), title) {
				stat, _ := os.ReadFile("/proc/" + child + "/stat")
				all, stopped = all+1, stopped+strings.Count(string(stat), ") T ")
			}
		}
		return all, stopped
	}
	require.Eventually(t, func() bool {
		all, _ := count("postgres: ")
		return all == n+2
	}, 20*time.Second, time.Millisecond)
	deadline := dcs.Boottime().Now() + time.Second
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline, HeadStart: 500 * time.Millisecond}))
	require.Eventually(t, func() bool {
		_, stopped := count("postgres: u ")
		return stopped == n
	}, 5*time.Second, time.Millisecond)
	for _, other := range []string{"postgres: logger", "postgres: walsender"} {
		all, stopped := count(other)
		require.Equal(t, 1, all, other)
		require.Zero(t, stopped, "%s keeps running", other)
	}
	await(t, g, guardapi.EventEmpty)
	require.InDelta(t, -200, (dcs.Boottime().Now() - deadline).Milliseconds(), 100)
	require.Empty(t, signals(), "neither SIGINT nor SIGQUIT")
}

// The kernel kills a frozen guard 300 ms after the deadline, which stops the server (hazard A2). A guard that resumes
// in time keeps running.
//
//make:alone
func TestFrozenGuard(t *testing.T) {
	g, _, deadline := openFor(t, "", fence.Options{}, 1500*time.Millisecond)
	req := sleeper()
	req.Primary, req.Epoch = true, 1
	pid, err := g.Start(ctx(t), req)
	require.NoError(t, err)
	s := state(t, g)
	require.Contains(t, s.Mechanisms, guardapi.MechanismKernelTimer)
	require.True(t, s.Bounded)
	require.NoError(t, syscall.Kill(s.PID, syscall.SIGSTOP))
	require.NoError(t, syscall.Kill(s.PID, syscall.SIGCONT))
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline + 500*time.Millisecond}))
	deadline += 500 * time.Millisecond
	require.NoError(t, syscall.Kill(s.PID, syscall.SIGSTOP))
	var status syscall.WaitStatus
	require.Eventually(t, func() bool {
		got, _ := syscall.Wait4(pid, &status, syscall.WNOHANG, nil)
		return got == pid
	}, 10*time.Second, time.Millisecond)
	took := dcs.Boottime().Now() - deadline
	t.Logf("the server exited %v after the deadline", took)
	require.Equal(t, syscall.SIGQUIT, status.Signal())
	require.Greater(t, took, time.Duration(0))
	require.Less(t, took, lease.FenceBound)
	await(t, g, guardapi.EventGuardLost)
}

// A paused cluster has no deadline, so neither the guard nor the kernel timer stops anything.
func TestPause(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{}, 100*365*24*time.Hour)
	req := sleeper()
	req.Primary, req.Epoch = true, 1
	_, err := g.Start(ctx(t), req)
	require.NoError(t, err)
	s := state(t, g)
	require.True(t, s.Open && s.Postmaster.Running)
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: dcs.Boottime().Now() + 300*time.Millisecond}))
	await(t, g, guardapi.EventFenced)
}

// As in Patroni's tests, a FIFO replaces the device. The watchdog is armed with a timeout derived from the TTL, gets a
// keepalive at each renewal, and is disarmed only after the server is gone.
func TestWatchdog(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "watchdog")
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	device, err := os.OpenFile(fifo, os.O_RDWR, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = device.Close() })
	watchdog := fence.Watchdog{Mode: fence.WatchdogRequired, Device: fifo, Margin: 5 * time.Second, Testing: true}
	require.NoError(t, watchdog.CheckUsable(8*time.Second, 2*time.Second))
	require.ErrorContains(t, watchdog.CheckUsable(8*time.Second, 10*time.Second), "loop_wait")
	require.ErrorContains(t, fence.Watchdog{Mode: fence.WatchdogRequired, Device: fifo + "x",
		Margin: -1}.CheckUsable(8*time.Second, 2*time.Second), "is not writable")

	g, _, deadline := openFor(t, "", fence.Options{Watchdog: watchdog}, time.Minute)
	output := bufio.NewReader(device)
	expect := func(what string) {
		t.Helper()
		_ = device.SetReadDeadline(time.Now().Add(5 * time.Second))
		b := make([]byte, len(what))
		for i := range b {
			b[i], err = output.ReadByte()
			require.NoError(t, err, "%q after %q", what, b[:i])
		}
		require.Equal(t, what, string(b))
	}
	expect("Ctimeout=7\n1") // not 8 s - 5 s: fencing needs lease.Validity + lease.FenceBound = 6.6 s
	require.Contains(t, state(t, g).Mechanisms, guardapi.MechanismWatchdog)
	req, _ := signalIgnoringServer(t)
	_, err = g.Start(ctx(t), req)
	require.NoError(t, err)
	term := guardapi.Term{Epoch: 1, Deadline: deadline, TTL: 8 * time.Second, LoopWait: time.Second}
	require.NoError(t, g.Extend(ctx(t), term))
	expect("1")
	term.TTL = 40 * time.Second
	require.NoError(t, g.Extend(ctx(t), term))
	expect("Ctimeout=35\n1")
	term.TTL, term.LoopWait = 8*time.Second, 10*time.Second
	require.ErrorIs(t, g.Extend(ctx(t), term), guardapi.ErrWatchdog)
	expect("1") // an armed device gets its keepalive even if the new setting is rejected
	require.NoError(t, g.CloseEpoch(ctx(t), 1))
	expect("V")
	require.False(t, state(t, g).Postmaster.Running, "no process may remain when the watchdog is disarmed")
	require.NotContains(t, state(t, g).Mechanisms, guardapi.MechanismWatchdog)

	require.NoError(t, os.Remove(fifo))
	err = g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: deadline, TTL: 8 * time.Second})
	require.ErrorIs(t, err, guardapi.ErrWatchdog)
	require.False(t, state(t, g).Open)
}

// The following tests get capabilities, a network namespace and a cgroup from MainPrivileged.

// PostgreSQL runs in a dedicated cgroup and is killed by one write. It does not inherit the guard's capabilities,
// priority or OOM score.
func TestPrivilegedCgroup(t *testing.T) {
	require.True(t, pgtest.IsPrivilegedRun())
	d := newDatabase(t)
	g, _, _ := openFor(t, d.data, fence.Options{Cgroup: true}, time.Hour)
	pid, err := g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	last := d.writer(d.connect("tcp"), long)
	s := state(t, g)
	require.Contains(t, s.Mechanisms, guardapi.MechanismCgroup, s.Problem)
	own, err := os.ReadFile("/proc/self/cgroup")
	require.NoError(t, err)
	its, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	require.NoError(t, err)
	require.NotEqual(t, string(own), string(its))
	status, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	require.NoError(t, err)
	for _, set := range []string{"CapInh", "CapPrm", "CapEff", "CapAmb"} {
		if set != "CapInh" { // inheritable alone gives nothing to a program without file capabilities
			require.Contains(t, string(status), set+":\t0000000000000000")
		}
	}
	score, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/oom_score_adj")
	require.NoError(t, err)
	require.Equal(t, "0\n", string(score))
	slack, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/timerslack_ns")
	require.NoError(t, err)
	require.Equal(t, "50000\n", string(slack), "the kernel's default")
	require.Equal(t, "0", nice(t, pid))
	require.Equal(t, "-20", nice(t, s.PID))
	began := dcs.Boottime().Now()
	require.NoError(t, g.CloseEpoch(ctx(t), 1))
	took := dcs.Boottime().Now() - began
	t.Logf("cgroup.kill: empty after %v", took)
	require.Less(t, last(), began+lease.FenceBound)
	require.Zero(t, running(d.data))

	awaitStandbySignal(t, g)
	_, err = g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	d.connect("tcp")
	require.Contains(t, state(t, g).Mechanisms, guardapi.MechanismCgroup, "the next server gets a group that was not killed")
}

// When systemd restarts the agent's unit, it removes the unit's empty cgroups, although they are delegated and the guard
// continues to run (observed with systemd 252).
func TestPrivilegedCgroupRemoved(t *testing.T) {
	require.True(t, pgtest.IsPrivilegedRun())
	d := newDatabase(t)
	g, _, _ := openFor(t, d.data, fence.Options{Cgroup: true}, time.Hour)
	pid, err := g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	d.connect("tcp")
	group := cgroupDir(t, pid)
	require.NoError(t, syscall.Kill(pid, syscall.SIGINT))
	require.Eventually(t, func() bool { return running(d.data) == 0 && !state(t, g).Postmaster.Running }, time.Minute, 10*time.Millisecond)
	require.NoError(t, os.Remove(group))

	_, err = g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	s := state(t, g)
	require.Contains(t, s.Mechanisms, guardapi.MechanismCgroup, s.Problem)
}

// cgroupDir returns the directory of a process's cgroup in the v2 hierarchy.
func cgroupDir(t *testing.T, pid int) string {
	t.Helper()
	groups, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	require.NoError(t, err)
	_, path, _ := strings.Cut(string(groups), "0::")
	mounts, err := os.ReadFile("/proc/mounts")
	require.NoError(t, err)
	mount := regexp.MustCompile(`(\S+) cgroup2 `).FindSubmatch(mounts)
	require.NotNil(t, mount, "cgroup v2 is not mounted")
	return filepath.Join(string(mount[1]), strings.TrimSpace(path))
}

func nice(t *testing.T, pid int) string {
	t.Helper()
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(b), ") ")
	return strings.Fields(rest)[16]
}

// With a PID namespace, no statement in flight is acknowledged late even if guard and postmaster are both frozen.
func TestPrivilegedPIDNamespace(t *testing.T) {
	d := newDatabase(t)
	g, _, deadline := openFor(t, d.data, fence.Options{PIDNamespace: true}, 4*time.Second)
	pid, err := g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	last := d.writer(d.connect("tcp"), long)
	s := state(t, g)
	require.Contains(t, s.Mechanisms, guardapi.MechanismPIDNamespace)
	found, ok := fence.FindPostmaster(d.data)
	require.True(t, ok)
	require.Equal(t, pid, found, "postmaster.pid contains PID 1")
	awaitStandbySignal(t, g)
	kill(t, pid, syscall.SIGSTOP)
	kill(t, s.PID, syscall.SIGSTOP) // the kernel kills it after the deadline, and PostgreSQL with it
	at := last()
	require.Eventually(t, func() bool { return running(d.data) == 0 }, 10*time.Second, time.Millisecond)
	t.Logf("last acknowledgement %v, last exit %v after the deadline", at-deadline, dcs.Boottime().Now()-deadline)
	require.Less(t, at, deadline+lease.FenceBound)
	require.Less(t, dcs.Boottime().Now(), deadline+lease.FenceBound+100*time.Millisecond)
}

// With admission control, TCP clients get no response after the deadline even if the guard is dead and the postmaster
// is stopped. The next start as a replica opens the port again.
func TestPrivilegedAdmission(t *testing.T) {
	d := newDatabase(t)
	g, dir, deadline := openFor(t, d.data, fence.Options{AdmissionPort: d.port}, 4*time.Second)
	_, err := g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	s := state(t, g)
	require.Contains(t, s.Mechanisms, guardapi.MechanismAdmission, s.Problem)
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline + time.Second,
		HeadStart: 500 * time.Millisecond}))
	deadline += time.Second
	quick := d.writer(d.connect("tcp"), short)
	slow := d.writer(d.connect("tcp"), long)
	kill(t, s.Postmaster.PID, syscall.SIGSTOP)
	kill(t, s.PID, syscall.SIGKILL)
	last := max(quick(), slow())
	t.Logf("last acknowledgement %v after the deadline", last-deadline)
	require.Less(t, last, deadline+100*time.Millisecond)
	require.Greater(t, last, deadline-2*time.Second)

	next, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir,
		Options: fence.Options{DataDir: d.data, AdmissionPort: d.port}})
	require.NoError(t, err)
	t.Cleanup(func() { end(next) })
	_, err = syscall.Wait4(s.Postmaster.PID, nil, 0, nil)
	require.NoError(t, err)
	_, err = next.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	d.connect("tcp")
}

// If the deadline moves into the past, the kernel timer leaves the guard enough time to stop the server itself.
//
//make:alone
func TestDeadlineInThePast(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{}, time.Hour)
	req, _ := signalIgnoringServer(t)
	_, err := g.Start(ctx(t), req)
	require.NoError(t, err)
	moved := dcs.Boottime().Now()
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: moved - 2*time.Second}))
	await(t, g, guardapi.EventFenced)
	require.Less(t, dcs.Boottime().Now()-moved, lease.FenceBound)
	require.False(t, state(t, g).Open, "the guard survives")
}
