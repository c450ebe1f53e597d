//go:build linux

package fence_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// database is a data directory with its server settings.
type database struct {
	t         testing.TB
	bin, data string
	port      int
	settings  []string
}

// newDatabase initializes a cluster of the oldest tested version, with standby.signal.
func newDatabase(t *testing.T, settings ...string) *database {
	return newDatabaseOf(t, "15", settings...)
}

func newDatabaseOf(t testing.TB, version string, settings ...string) *database {
	t.Helper()
	d := &database{t: t, bin: postgrestest.BinDir(t, version), data: filepath.Join(t.TempDir(), "data"),
		port: postgrestest.FreePort(t), settings: settings}
	out, err := exec.Command(filepath.Join(d.bin, "initdb"), "-D", d.data, "-A", "trust", "-U", "postgres",
		"--no-sync").CombinedOutput()
	require.NoError(t, err, string(out))
	require.NoError(t, os.WriteFile(d.signal(), nil, 0o600))
	t.Cleanup(func() {
		if t.Failed() {
			b, _ := os.ReadFile(d.log())
			t.Logf("server log:\n%s", b)
		}
	})
	return d
}

func (d *database) signal() string { return filepath.Join(d.data, "standby.signal") }

func (d *database) log() string { return filepath.Join(filepath.Dir(d.data), "server.log") }

func (d *database) args() []string {
	args := []string{"-D", d.data, "-c", fmt.Sprintf("port=%d", d.port), "-c", "listen_addresses=127.0.0.1", "-c",
		"unix_socket_directories=" + filepath.Dir(d.data),
		"-c", "fsync=off", "-c", "shared_buffers=16MB", "-c", "restart_after_crash=off"}
	for _, s := range d.settings {
		args = append(args, "-c", s)
	}
	return args
}

func (d *database) start(primary bool, epoch uint64) guardapi.StartRequest {
	return guardapi.StartRequest{Path: filepath.Join(d.bin, "postgres"), Args: d.args(), Env: os.Environ(), Dir: d.data,
		Log: d.log(), Primary: primary, Epoch: epoch}
}

// connect waits until the server accepts a connection.
func (d *database) connect(over string) *pgx.Conn {
	d.t.Helper()
	host := "127.0.0.1"
	if over == "socket" {
		host = filepath.Dir(d.data)
	}
	var conn *pgx.Conn
	require.Eventually(d.t, func() bool {
		var err error
		c, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		conn, err = pgx.Connect(c, fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres sslmode=disable application_name=pgregent", host,
			d.port))
		return err == nil
	}, 20*time.Second, 5*time.Millisecond)
	d.t.Cleanup(func() {
		c, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		_ = conn.Close(c)
	})
	return conn
}

// writer runs statement in a loop until it fails. last waits for that and returns the time of the last acknowledgement.
func (d *database) writer(conn *pgx.Conn, statement string) (last func() time.Duration) {
	_, err := conn.Exec(context.Background(), "create table if not exists t(id text)")
	require.NoError(d.t, err)
	ended := make(chan time.Duration, 1)
	go func() {
		at := dcs.Boottime().Now()
		for {
			c, cancel := context.WithTimeout(context.Background(), 4*time.Second)
			_, err := conn.Exec(c, statement)
			cancel()
			if err != nil {
				ended <- at
				return
			}
			at = dcs.Boottime().Now()
		}
	}()
	return func() time.Duration { return <-ended }
}

const (
	short = "insert into t values ('x')"
	long  = "copy t from program 'sleep 2; echo x'"
)

// openFor opens a guard for a data directory, and an epoch whose deadline is d from now.
func openFor(t testing.TB, data string, o fence.Options, d time.Duration) (g *guardclient.Guard, dir string,
	deadline time.Duration) {
	t.Helper()
	dir = t.TempDir()
	o.DataDir = data
	g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir, Options: o})
	require.NoError(t, err)
	t.Cleanup(func() { end(g) })
	deadline = dcs.Boottime().Now() + d
	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline, HeadStart: 500 * time.Millisecond,
		TTL: 8 * time.Second, LoopWait: time.Second}))
	return g, dir, deadline
}

// end stops a guard and waits for its exit, until which it could remove the addresses of the next test.
func end(g *guardclient.Guard) {
	c, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	s, _ := g.State(c)
	_ = g.Stop(c, guardapi.ModeKill)
	err := g.Shutdown(c)
	_ = g.Close()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for err == nil && fence.Alive(s.PID) && c.Err() == nil {
		<-tick.C
	}
}

// running counts the live server processes of a data directory.
func running(data string) int {
	n := 0
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		if cwd, _ := os.Readlink("/proc/" + e.Name() + "/cwd"); cwd != data {
			continue
		}
		if exe, _ := os.Readlink("/proc/" + e.Name() + "/exe"); filepath.Base(exe) != "postgres" {
			continue
		}
		if stat, _ := os.ReadFile("/proc/" + e.Name() + "/stat"); !strings.Contains(string(stat), ") Z ") {
			n++
		}
	}
	return n
}

// Without a renewal, a primary stops acknowledging writes and exits within lease.FenceBound of the deadline, whatever
// happens to its processes.
//
//make:alone
func TestFenceAtTheDeadline(t *testing.T) {
	for name, injectFault := range map[string]func(*testing.T, guardapi.State){
		"Healthy":           func(*testing.T, guardapi.State) {},
		"PostmasterStopped": func(t *testing.T, s guardapi.State) { kill(t, s.Postmaster.PID, syscall.SIGSTOP) },
		"GuardStopped":      func(t *testing.T, s guardapi.State) { kill(t, s.PID, syscall.SIGSTOP) },
		"GuardKilled":       func(t *testing.T, s guardapi.State) { kill(t, s.PID, syscall.SIGKILL) },
		"PostmasterKilled":  func(t *testing.T, s guardapi.State) { kill(t, s.Postmaster.PID, syscall.SIGKILL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			g, _, deadline := openFor(t, d.data, fence.Options{}, 4*time.Second)
			_, err := g.Start(ctx(t), d.start(true, 1))
			require.NoError(t, err)
			quick := d.writer(d.connect("tcp"), short)
			slow := d.writer(d.connect("socket"), long)
			injectFault(t, state(t, g))
			last := max(quick(), slow())
			require.Eventually(t, func() bool { return running(d.data) == 0 }, 10*time.Second, 2*time.Millisecond)
			empty := dcs.Boottime().Now()
			t.Logf("last acknowledgement %v and last exit %v after the deadline", last-deadline, empty-deadline)
			require.Less(t, last, deadline+lease.FenceBound)
			require.Less(t, empty, deadline+lease.FenceBound)
		})
	}
}

func kill(t *testing.T, pid int, sig syscall.Signal) {
	t.Helper()
	require.NoError(t, syscall.Kill(pid, sig))
	if sig == syscall.SIGSTOP {
		t.Cleanup(func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
	}
}

// Once the server is up as a primary, the directory contains standby.signal, so a manual start is read-only (hazard
// A17). A rejected start restores the file too.
func TestStandbySignalAtRest(t *testing.T) {
	d := newDatabase(t)
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	require.NoError(t, os.Remove(d.signal())) // as some controllers do before a start as a primary
	_, err := g.Start(ctx(t), d.start(true, 2))
	require.ErrorIs(t, err, guardapi.ErrNoEpoch)
	require.FileExists(t, d.signal(), "after a refused start")

	_, err = g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	conn := d.connect("tcp")
	require.Equal(t, "f", value(t, conn, "select pg_is_in_recovery()::text")[:1])
	awaitStandbySignal(t, g)
	require.FileExists(t, d.signal())
	_, err = conn.Exec(ctx(t), "create table after_the_file(x int)")
	require.NoError(t, err, "the file does not affect the running server")
	require.NoError(t, g.CloseEpoch(ctx(t), 1))

	manual := exec.Command(filepath.Join(d.bin, "postgres"), d.args()...)
	manual.Dir = d.data
	require.NoError(t, manual.Start())
	ended := make(chan struct{})
	go func() { _ = manual.Wait(); close(ended) }()
	t.Cleanup(func() { _ = manual.Process.Signal(syscall.SIGQUIT); <-ended })
	conn = d.connect("tcp")
	require.Equal(t, "true", value(t, conn, "select pg_is_in_recovery()::text"))
	_, err = conn.Exec(ctx(t), "create table by_hand(x int)")
	require.ErrorContains(t, err, "read-only")

	// The guard starts no second server next to it, and can adopt it.
	_, err = g.Start(ctx(t), d.start(false, 0))
	require.ErrorIs(t, err, guardapi.ErrRunning)
	require.Error(t, g.Adopt(ctx(t), os.Getpid()))
	require.NoError(t, g.Adopt(ctx(t), manual.Process.Pid))
	s := state(t, g)
	require.True(t, s.Postmaster.Running && s.Postmaster.Adopted && !s.Postmaster.Primary && !s.Bounded, "%+v", s)
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeFast))
	require.Zero(t, running(d.data))
	s = state(t, g)
	require.True(t, !s.Postmaster.Running && !s.Postmaster.Adopted && s.Bounded, "%+v", s)
}

func value(t *testing.T, conn *pgx.Conn, query string) string {
	t.Helper()
	var s string
	require.NoError(t, conn.QueryRow(ctx(t), query).Scan(&s))
	return s
}

// Promotion rewrites standby.signal, which PostgreSQL removes.
func TestStandbySignalAfterPromotion(t *testing.T) {
	d := newDatabase(t)
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	_, err := g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	conn := d.connect("tcp")
	require.NoError(t, g.AllowPromote(ctx(t), 1))
	require.Equal(t, "true", value(t, conn, "select pg_promote()::text"))
	awaitStandbySignal(t, g)
	require.FileExists(t, d.signal())
	require.Equal(t, "false", value(t, conn, "select pg_is_in_recovery()::text"))
}

// includeStartBlock prepares the directory as the controller does.
func (d *database) includeStartBlock() {
	require.NoError(d.t, startblock.Install(d.data, 0o600))
	path := filepath.Join(d.data, "postgresql.conf")
	content, err := os.ReadFile(path)
	require.NoError(d.t, err)
	require.NoError(d.t, os.WriteFile(path, fmt.Appendf(content, "include_if_exists '%s'\n", startblock.File), 0o600))
}

// pgCtl runs pg_ctl in the data directory. A restart repeats the arguments of the last server.
func (d *database) pgCtl(action string) error {
	args := []string{"-D", d.data, "-l", d.log(), "-w", action}
	if action == "start" {
		args = append(args, "-o", strings.Join(d.args(), " "))
	}
	cmd := exec.Command(filepath.Join(d.bin, "pg_ctl"), args...)
	cmd.Dir = d.data
	d.t.Cleanup(func() { _ = fence.KillAll(d.data, "") })
	return cmd.Run()
}

// A power failure while standby.signal is absent leaves a directory that only the guard can start (hazard A17).
func TestInterruptedStart(t *testing.T) {
	// recovery_end_command holds a promotion after PostgreSQL has removed standby.signal.
	const holdPromotion = "recovery_end_command = 'sleep 600'\n"
	promote := func(t *testing.T, d *database, g *guardclient.Guard) {
		conn := d.connect("tcp")
		require.NoError(t, g.AllowPromote(ctx(t), 1))
		require.NoError(t, os.WriteFile(filepath.Join(d.data, "postgresql.auto.conf"), []byte(holdPromotion+"work_mem = 7MB\n"), 0o600))
		value(t, conn, "select pg_reload_conf()::text")
		require.Eventually(t, func() bool { return value(t, conn, "show work_mem") == "7MB" }, time.Minute, 2*time.Millisecond,
			"the block must not prevent a reload")
		require.Equal(t, "0", value(t, conn, "select count(*)::text from pg_file_settings where error is not null and name is null"))
		value(t, conn, "select pg_promote(false)::text")
		require.Eventually(t, func() bool { _, err := os.Stat(d.signal()); return err != nil }, time.Minute, 2*time.Millisecond)
	}
	for name, enterWindow := range map[string]func(*testing.T, *database, *guardclient.Guard){
		"Start": func(t *testing.T, d *database, g *guardclient.Guard) {
			// The postmaster waits for a writer of this file, after it has read its configuration and saved its arguments.
			gate := filepath.Join(d.data, "pg_ident.conf")
			require.NoError(t, os.Remove(gate))
			require.NoError(t, syscall.Mkfifo(gate, 0o600))
			_, err := g.Start(ctx(t), d.start(true, 1))
			require.NoError(t, err)
			require.Eventually(t, func() bool {
				b, _ := os.ReadFile(filepath.Join(d.data, "postmaster.opts"))
				return strings.HasSuffix(string(b), "\n")
			}, time.Minute, 2*time.Millisecond)
		},
		"Promotion": func(t *testing.T, d *database, g *guardclient.Guard) {
			_, err := g.Start(ctx(t), d.start(false, 0))
			require.NoError(t, err)
			promote(t, d, g)
		},
		"Adopted": func(t *testing.T, d *database, g *guardclient.Guard) {
			require.NoError(t, d.pgCtl("start"))
			pid, _ := fence.FindPostmaster(d.data)
			require.NoError(t, g.Adopt(ctx(t), pid))
			promote(t, d, g)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t)
			d.includeStartBlock()
			g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
			enterWindow(t, d, g)

			s := state(t, g)
			kill(t, s.PID, syscall.SIGSTOP) // It must not see the server's exit.
			children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", s.Postmaster.PID))
			require.NoError(t, err)
			require.NoError(t, fence.KillAll(d.data, ""))
			for child := range strings.FieldsSeq(string(children)) { // The process group of the startup process has the sleep.
				pid, _ := strconv.Atoi(child)
				_ = syscall.Kill(-pid, syscall.SIGKILL)
			}
			kill(t, s.PID, syscall.SIGKILL)
			require.Eventually(t, func() bool { return running(d.data) == 0 && !fence.Alive(s.PID) }, time.Minute, 2*time.Millisecond)
			_ = g.Close()
			for _, name := range []string{"postmaster.pid", "pg_ident.conf", "postgresql.auto.conf", fmt.Sprintf("../.s.PGSQL.%d.lock", d.port)} {
				require.NoError(t, os.Remove(filepath.Join(d.data, name))) // A lock file could name a process that is not reaped yet.
			}
			require.NoFileExists(t, d.signal())

			for _, action := range []string{"start", "restart"} {
				require.NoError(t, os.RemoveAll(d.log()))
				require.Error(t, d.pgCtl(action), action)
				log, err := os.ReadFile(d.log())
				require.NoError(t, err)
				require.Contains(t, string(log), "pgregent.start-by-agent-only", action)
			}

			// The next guard makes the directory that of a standby again.
			g, _, _ = openFor(t, d.data, fence.Options{}, time.Hour)
			require.NoError(t, d.pgCtl("start"))
			require.Equal(t, "true", value(t, d.connect("tcp"), "select pg_is_in_recovery()::text"))
			require.NoError(t, d.pgCtl("stop"))
			_, err = g.Start(ctx(t), d.start(true, 1))
			require.NoError(t, err)
			_, err = d.connect("tcp").Exec(ctx(t), "create table guarded()")
			require.NoError(t, err)
			awaitStandbySignal(t, g)
			block, err := os.ReadFile(filepath.Join(d.data, startblock.File))
			require.NoError(t, err)
			require.Empty(t, block)
		})
	}
}

// A promotion is refused for as long as the start block cannot be written, as on a full disk.
func TestPromotionNeedsStartBlock(t *testing.T) {
	d := newDatabase(t)
	d.includeStartBlock()
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	_, err := g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	d.connect("tcp")

	file := filepath.Join(d.data, startblock.File)
	require.NoError(t, os.Remove(file))
	require.NoError(t, os.Mkdir(file, 0o700)) // No file can replace it.
	require.ErrorContains(t, g.AllowPromote(ctx(t), 1), "block manual starts")

	require.NoError(t, os.Remove(file))
	require.NoError(t, startblock.Install(d.data, 0o600))
	require.NoError(t, g.AllowPromote(ctx(t), 1))
	block, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Contains(t, string(block), startblock.Inherited)
}

// A directory may have a start block that is not meant for its server: Patroni ignores one, and a clone copies one.
func TestStaleStartBlockEnds(t *testing.T) {
	d := newDatabase(t)
	d.includeStartBlock()
	requireNoBlock := func() {
		t.Helper()
		block, err := os.ReadFile(filepath.Join(d.data, startblock.File))
		require.NoError(t, err)
		require.Empty(t, block)
	}
	require.NoError(t, d.pgCtl("start"))
	require.NoError(t, startblock.Begin(d.data, startblock.Inherited))
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	requireNoBlock()
	require.NoError(t, d.pgCtl("stop"))

	require.NoError(t, startblock.Begin(d.data, startblock.Inherited))
	_, err := g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	requireNoBlock()
}

// A slow archive_command delays the postmaster's exit but not the release of the lease (hazard A19).
func TestShutdownProof(t *testing.T) {
	gate := filepath.Join(t.TempDir(), "gate")
	require.NoError(t, syscall.Mkfifo(gate, 0o600))
	d := newDatabase(t, "archive_mode=on", "archive_command=cat "+gate)
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	_, err := g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	last := d.writer(d.connect("tcp"), short)
	second := d.connect("tcp")
	_, err = second.Exec(ctx(t), "select pg_switch_wal()")
	require.NoError(t, err)
	awaitStandbySignal(t, g)
	proof, err := g.CloseEpochGracefully(ctx(t), 1)
	proved := dcs.Boottime().Now()
	require.NoError(t, err)
	require.Equal(t, guardapi.ProofShutdown, proof)
	require.Less(t, last(), proved)
	s := state(t, g)
	require.True(t, s.Postmaster.Running && !s.Postmaster.Primary && !s.Open, "the archiver still runs: %+v", s)
	_, err = g.Start(ctx(t), d.start(false, 0))
	require.ErrorIs(t, err, guardapi.ErrRunning)
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeKill))
	require.Zero(t, running(d.data))

	// Without a slow archiver, either proof may close the epoch.
	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: dcs.Boottime().Now() + time.Hour}))
	d.settings = nil
	_, err = g.Start(ctx(t), d.start(true, 2))
	require.NoError(t, err)
	d.connect("tcp")
	proof, err = g.CloseEpochGracefully(ctx(t), 2)
	require.NoError(t, err)
	require.Contains(t, []guardapi.Proof{guardapi.ProofEmpty, guardapi.ProofShutdown}, proof)
	require.False(t, state(t, g).Open)
}

// The next guard immediately kills what a killed guard left behind: a stopped postmaster, or the orphans of a killed
// one (hazards A4, A5). For a postmaster that no guard started, see TestStandbySignalAtRest.
//
//make:alone
func TestNextGuardKillsOrphans(t *testing.T) {
	d := newDatabase(t)
	g, dir, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	_, err := g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	last := d.writer(d.connect("tcp"), long)
	s := state(t, g)
	kill(t, s.Postmaster.PID, syscall.SIGSTOP)
	kill(t, s.PID, syscall.SIGKILL)
	await(t, g, guardapi.EventGuardLost)
	next := func() *guardclient.Guard {
		g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir, Options: fence.Options{DataDir: d.data}})
		require.NoError(t, err)
		t.Cleanup(func() { end(g) })
		return g
	}
	began := dcs.Boottime().Now()
	g = next()
	require.Zero(t, running(d.data), "before the first request completed")
	require.Less(t, last(), began+lease.FenceBound)
	require.FileExists(t, d.signal())

	pid := s.Postmaster.PID
	_, err = syscall.Wait4(pid, nil, 0, nil) // this test is the subreaper; PostgreSQL treats a zombie as running
	require.NoError(t, err)
	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 1, Deadline: dcs.Boottime().Now() + time.Hour}))
	_, err = g.Start(ctx(t), d.start(true, 1))
	require.NoError(t, err)
	last = d.writer(d.connect("tcp"), long)
	s = state(t, g)
	require.NoError(t, syscall.Kill(s.PID, syscall.SIGSTOP))            // the guard will not notice the postmaster's exit
	require.NoError(t, syscall.Kill(s.Postmaster.PID, syscall.SIGKILL)) // the busy session survives
	require.NoError(t, syscall.Kill(s.PID, syscall.SIGKILL))            // and is left without a guard
	await(t, g, guardapi.EventGuardLost)
	require.NotZero(t, running(d.data))
	next()
	require.Zero(t, running(d.data), "before the first request completed")
	last()
}

// A replica that is promoted without the guard's permission counts as a primary: the deadline applies, and retiring the
// epoch stops it.
func TestManualPromotion(t *testing.T) {
	d := newDatabase(t)
	g, _, deadline := openFor(t, d.data, fence.Options{}, 6*time.Second)
	_, err := g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	conn := d.connect("tcp")
	require.Equal(t, "true", value(t, conn, "select pg_promote()::text"))
	await(t, g, guardapi.EventPrimary)
	require.True(t, state(t, g).Postmaster.Primary)
	last := d.writer(conn, short)()
	require.Less(t, last, deadline)
	await(t, g, guardapi.EventFenced)

	require.NoError(t, os.WriteFile(d.signal(), nil, 0o600))
	_, err = g.Start(ctx(t), d.start(false, 0))
	require.NoError(t, err)
	conn = d.connect("tcp")
	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: dcs.Boottime().Now() + time.Hour}))
	require.Equal(t, "true", value(t, conn, "select pg_promote()::text"))
	proof, err := g.CloseEpochGracefully(ctx(t), 2)
	require.NoError(t, err)
	require.Contains(t, []guardapi.Proof{guardapi.ProofEmpty, guardapi.ProofShutdown}, proof)
	_, err = conn.Exec(ctx(t), "select 1")
	require.Error(t, err, "all sessions must exit before the proof")
}

// A crashed server leaves a lock file that says "ready", and in a PID namespace every postmaster has process ID 1. The
// stale file must not make the guard write standby.signal while the next primary is still starting.
func TestPrivilegedStaleLockFile(t *testing.T) {
	d := newDatabase(t)
	g, _, _ := openFor(t, d.data, fence.Options{PIDNamespace: true}, time.Hour)
	for range 3 {
		pid, err := g.Start(ctx(t), d.start(true, 1))
		require.NoError(t, err)
		conn := d.connect("tcp")
		require.Equal(t, "false", value(t, conn, "select pg_is_in_recovery()::text"))
		awaitStandbySignal(t, g)
		kill(t, pid, syscall.SIGKILL)
		await(t, g, guardapi.EventEmpty)
	}
}

// A large number of sessions is frozen before the deadline. If the guard is killed then, no session responds and none
// stays stopped forever: the postmaster kills them, even while its logger is busy (hazards A2, A4).
//
//make:alone
func TestFrozenSessions(t *testing.T) {
	for _, lost := range []bool{false, true} {
		t.Run(fmt.Sprintf("GuardKilled=%v", lost), func(t *testing.T) {
			d := newDatabase(t, "max_connections=200", "logging_collector=on", "log_statement=all")
			g, _, _ := openFor(t, d.data, fence.Options{}, 20*time.Second)
			_, err := g.Start(ctx(t), d.start(true, 1))
			require.NoError(t, err)
			last := d.writer(d.connect("tcp"), short)
			var backend int // an idle session
			for range 30 * runtime.GOMAXPROCS(0) {
				require.NoError(t, d.connect("socket").QueryRow(ctx(t), "select pg_backend_pid()").Scan(&backend))
			}
			deadline := dcs.Boottime().Now() + 1500*time.Millisecond
			require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: deadline,
				HeadStart: 500 * time.Millisecond}))
			require.Eventually(t, func() bool {
				stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", backend))
				return strings.Contains(string(stat), ") T ")
			}, 5*time.Second, time.Millisecond, "the server is stopped")
			if lost {
				kill(t, state(t, g).PID, syscall.SIGKILL)
			}
			require.Less(t, last(), deadline)
			within := lease.FenceBound
			if lost {
				within = 10 * time.Second // PostgreSQL waits 5 s before it kills
			}
			require.Eventually(t, func() bool {
				return running(d.data) == 0
			}, within+deadline-dcs.Boottime().Now(), 2*time.Millisecond)
		})
	}
}

// A fast shutdown ends the wait of a commit for its standby, which makes its rows visible. No session may read them
// (hazard B4). The postmaster signals the newest session first, so the idle sessions give the readers time to do so.
func TestFastShutdownRevealsNoWaitingCommit(t *testing.T) {
	d := newDatabase(t, "synchronous_standby_names=absent")
	g, _, _ := openFor(t, d.data, fence.Options{}, time.Hour)
	for round := range 3 {
		postmaster, err := g.Start(ctx(t), d.start(true, 1))
		require.NoError(t, err)
		table := fmt.Sprint("t", round)
		admin := d.connect("socket")
		_, err = admin.Exec(ctx(t), "set synchronous_commit = local; create table "+table+" ()")
		require.NoError(t, err)

		readers := []*pgx.Conn{d.connect("socket"), d.connect("socket")}
		for range 60 {
			d.connect("socket")
		}
		writer := d.connect("socket")
		var sessions sync.WaitGroup
		sessions.Go(func() { _, _ = writer.Exec(ctx(t), "insert into "+table+" default values") })
		awaitSession(t, admin, "wait_event = 'SyncRep'")

		var reads, rowsRead atomic.Int64
		for _, reader := range readers {
			sessions.Go(func() {
				for rows := int64(0); reader.QueryRow(ctx(t), "select count(*) from "+table).Scan(&rows) == nil; {
					reads.Add(1)
					rowsRead.Add(rows)
				}
			})
		}
		require.Eventually(t, func() bool { return reads.Load() > 100 }, 10*time.Second, time.Millisecond)
		// At the lowest priority, the postmaster loses the CPU to the sessions that it wakes.
		require.NoError(t, unix.SchedSetAttr(postmaster, &unix.SchedAttr{Policy: unix.SCHED_IDLE}, 0))
		require.NoError(t, g.Stop(ctx(t), guardapi.ModeFast))
		sessions.Wait()
		require.Zero(t, rowsRead.Load(), "reads that saw a row that no standby has")
	}
}

// awaitSession waits until one row of pg_stat_activity meets the condition.
func awaitSession(t *testing.T, conn *pgx.Conn, condition string) {
	t.Helper()
	require.Eventually(t, func() bool {
		var found bool
		err := conn.QueryRow(ctx(t), "select count(*) = 1 from pg_stat_activity where "+condition).Scan(&found)
		return err == nil && found
	}, 10*time.Second, time.Millisecond)
}
