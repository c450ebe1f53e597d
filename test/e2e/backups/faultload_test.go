package backups

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// repeatUntilStopped calls step at the given interval in a goroutine, until stop is called or the test ends.
func repeatUntilStopped(t *testing.T, interval time.Duration, step func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; rig.Sleep(ctx, interval) {
			step(ctx)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// commitWriter inserts ascending IDs into the table commits, one in each transaction, and never uses an ID twice.
type commitWriter struct {
	t *testing.T
	// asynchronous makes the commits wait for no standby.
	asynchronous atomic.Bool
	// pause is held during each commit.
	pause sync.Mutex

	lastAcknowledged atomic.Int64
	count            atomic.Int64
	// stop ends the load, and returns when each ID was acknowledged.
	stop func() map[int64]time.Time
}

func startCommitWriter(t *testing.T, c *initrig.Cluster) *commitWriter {
	w := &commitWriter{t: t}
	acknowledged := map[int64]time.Time{}
	members := slices.Clone(c.Members)
	var conn *pgx.Conn
	var id int64
	stop := repeatUntilStopped(t, 25*time.Millisecond, func(ctx context.Context) {
		w.pause.Lock()
		defer w.pause.Unlock()
		// A commit that is in progress when the load stops must end before the history is read.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
		defer cancel()
		id++
		if conn == nil {
			var err error
			if conn, err = members[id%int64(len(members))].Connect(ctx); err != nil {
				return
			}
		}
		level := "on"
		if w.asynchronous.Load() {
			level = "local"
		}
		if _, err := conn.Exec(ctx, fmt.Sprintf("SET synchronous_commit = %s; INSERT INTO commits VALUES (%d)", level, id)); err != nil {
			_ = conn.Close(ctx)
			conn = nil
			rig.Sleep(ctx, 100*time.Millisecond) // A login is expensive.
			return
		}
		acknowledged[id] = time.Now()
		w.lastAcknowledged.Store(id)
		w.count.Add(1)
	})
	w.stop = func() map[int64]time.Time {
		stop()
		return acknowledged
	}
	return w
}

// awaitCommits waits for n more commits, and returns the ID of the last.
func (w *commitWriter) awaitCommits(n int64) int64 {
	w.t.Helper()
	want := w.count.Load() + n
	rig.Eventually(w.t, initrig.Timeout, "the cluster accepts writes", func() bool { return w.count.Load() >= want })
	return w.lastAcknowledged.Load()
}

// jobWatcher observes the backups and expiries of a cluster from the outside, as processes.
type jobWatcher struct {
	t       *testing.T
	rootDir string

	mu    sync.Mutex
	found []string // descriptions of jobs that ran at the same time
}

// toolProcess is the main process of a pgBackRest command.
type toolProcess struct {
	pid, group int
	command    string
}

func startJobWatcher(t *testing.T, rootDir string) *jobWatcher {
	w := &jobWatcher{t: t, rootDir: rootDir}
	repeatUntilStopped(t, 100*time.Millisecond, func(context.Context) {
		jobs := w.scan()
		if len(jobs) < 2 {
			return
		}
		// A scan takes time, so one job may have ended before the other began.
		again := w.scan()
		if jobs = slices.DeleteFunc(jobs, func(p toolProcess) bool { return !slices.Contains(again, p) }); len(jobs) > 1 {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.found = append(w.found, fmt.Sprintf("%s: %+v", time.Now().Format("15:04:05.000"), jobs))
		}
	})
	return w
}

// scan returns the running backups and expiries.
func (w *jobWatcher) scan() (jobs []toolProcess) {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		line, _ := os.ReadFile(filepath.Join("/proc", e.Name(), "cmdline"))
		args := strings.Split(string(line), "\x00")
		command := slices.IndexFunc(args, func(arg string) bool { return arg == "backup" || arg == "expire" })
		if command < 0 || filepath.Base(args[0]) != "pgbackrest" || !strings.Contains(string(line), w.rootDir+"/") {
			continue
		}
		// A worker has its parent's arguments between fork and exec.
		group, err := syscall.Getpgid(pid)
		if err == nil && !slices.ContainsFunc(jobs, func(p toolProcess) bool { return p.group == group }) {
			jobs = append(jobs, toolProcess{pid: pid, group: group, command: args[command]})
		}
	}
	return jobs
}

// await waits until pgBackRest runs a command, and returns its process ID.
func (w *jobWatcher) await(command string) int {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), initrig.Timeout)
	defer cancel()
	const interval = 100 * time.Millisecond // Frequent scans starve the jobs, which run at low priority.
	for ; ctx.Err() == nil; rig.Sleep(ctx, interval) {
		for _, p := range w.scan() {
			if p.command == command {
				return p.pid
			}
		}
	}
	w.t.Fatalf("pgbackrest %s did not run within %v", command, initrig.Timeout)
	return 0
}

func (w *jobWatcher) overlaps() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.found)
}
