package onewriter

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// emptyWithin is how long after the deadline PostgreSQL processes may still exist, unless the disk is blocked.
const emptyWithin = 500 * time.Millisecond

// fenceBound equals lease.FenceBound: by then every process has SIGKILL pending. The lease timing accounts for it, so
// an acknowledgement within it is safe. Fencing an unresponsive postmaster uses part of it.
const fenceBound = 500 * time.Millisecond

// fenceTime is one fencing measurement. Times are relative to the deadline; negative means earlier.
type fenceTime struct {
	what           string
	lastAck, empty time.Duration
	note           string
}

// TestFenceTime measures fencing under adverse conditions: many busy backends, a postmaster that ignores signals, and a
// blocked disk.
func TestFenceTime(t *testing.T) {
	var mu sync.Mutex
	var times []fenceTime
	for _, test := range []struct {
		name    string
		lastAck time.Duration // latest allowed, relative to the deadline
		options func(*testing.T, *rig.Options)
		harden  func(*testing.T, *run)
		soften  func(*testing.T, *run)
	}{
		{"500 busy backends", fenceBound, func(_ *testing.T, o *rig.Options) {
			o.MaxConnections = 600
		}, busyBackends, nil},
		{"stopped postmaster", fenceBound, nil, freezePostmaster, nil},
		{"blocked disk", 0, ownDisk, blockDisk, unblockDisk},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := unprivileged()
			f.extra += "fence: {await_agent: 0}\n" // run until the deadline
			o := f.options(t)
			if test.options != nil {
				test.options(t, &o)
			}
			testEnv := newTestbed(t, o, f)
			for range requiredRuns(t, 5, 1) {
				m := testEnv.measureFence(t, test.harden, test.soften)
				m.what = test.name
				mu.Lock()
				times = append(times, m)
				mu.Unlock()
				require.LessOrEqual(t, m.lastAck, test.lastAck, "time from the deadline to the last acknowledgement")
				if test.soften == nil {
					limit := emptyWithin
					// SIGKILL is pending by then. How fast 500 processes exit depends on the machine's load.
					if !full() {
						limit *= 2
					}
					require.LessOrEqual(t, m.empty, limit, "time from the deadline until all processes have exited")
				}
			}
		})
	}
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "fence\tlast ack to deadline ms\tall exited to deadline ms\tnote\t")
	for _, m := range times {
		fmt.Fprintf(w, "%s\t%d\t%d\t%s\t\n", m.what, m.lastAck.Milliseconds(), m.empty.Milliseconds(), m.note)
	}
	_ = w.Flush()
	t.Logf("agent killed; measured against D = %v after its last renewal\n%s", leaseValidity, b.String())
}

// measureFence applies the adverse condition, kills the agent, and waits until another node is the leader and the old
// server's processes are gone.
func (f *testbed) measureFence(t *testing.T, harden, soften func(*testing.T, *run)) fenceTime {
	t.Helper()
	leader := f.leader(60 * time.Second)
	require.NotNil(t, leader)
	if first := f.c.Nodes[0]; soften != nil && leader != first {
		code, text := leader.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, leader.Name, first.Name))
		require.Equal(t, http.StatusOK, code, text)
		require.True(t, rig.Await(60*time.Second, func() bool {
			leader = f.leader(time.Second)
			return leader == first
		}))
	}
	r := &run{testbed: f, old: leader, rng: newRand(t.Name())}
	f.load.reset()
	renewed := f.watchRenewals()
	rig.Sleep(context.Background(), loopWait+rig.RandomDuration(r.rng, 0, loopWait)) // varies the timing of the fault
	harden(t, r)
	r.markFault()
	// An agent that is writing to a blocked disk cannot exit, so its exit is awaited only after the disk is unblocked.
	require.NoError(t, leader.Cmd.Process.Kill())
	var emptied time.Time
	var left []int
	empty := func() bool {
		// Rescan only when a known process has exited. Scanning all processes every time would take CPU from the guard.
		if emptied.IsZero() && (len(left) == 0 || !leader.IsServerPID(left[0])) {
			if left = leader.ServerPIDs(); len(left) == 0 {
				emptied = time.Now()
			}
		}
		return !emptied.IsZero()
	}
	if !rig.Await(failoverTimeout, func() bool { return (empty() || soften != nil) && r.failedOver() }) {
		require.Failf(t, "the primary was not fenced", "another node is the leader: %v; remaining processes: %v",
			r.failedOver(), describe(leader.ServerPIDs()))
	}
	deadline := renewed().Add(leaseValidity)
	m := fenceTime{}
	if soften != nil {
		m.note = "blocked until the failover, so the processes could not exit earlier"
		soften(t, r)
		rig.Eventually(t, 5*time.Second, "all processes have exited", empty)
	}
	leader.Wait(5 * time.Second)
	m.empty = emptied.Sub(deadline)
	for _, a := range f.load.record() {
		if a.term.node == leader {
			m.lastAck = a.at.Sub(deadline)
		}
	}
	for _, heal := range r.heals {
		heal()
	}
	f.heal()
	return m
}

// describe returns the name, state and parent of each process from /proc.
func describe(pids []int) (all []string) {
	for _, pid := range pids {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		all = append(all, string(stat[:min(len(stat), 50)]))
	}
	return all
}

// watchRenewals polls the lease. The returned function stops polling and reports when the last renewal was observed.
// The renewal was sent a few milliseconds earlier, so its real deadline is slightly earlier too.
func (f *testbed) watchRenewals() (renewed func() time.Time) {
	ctx, cancel := context.WithCancel(context.Background())
	var last time.Time
	done := make(chan struct{})
	holder := ""
	go func() {
		defer close(done)
		version := uint64(0)
		for ctx.Err() == nil {
			k, err := f.c.Store.Get("lease")
			if err == nil && k.Version != version {
				who := holderOf(k.Value)
				if holder == "" {
					holder = who
				}
				if who != holder {
					return // acquired by the next leader
				}
				version, last = k.Version, time.Now()
			}
			rig.Sleep(ctx, 3*time.Millisecond) // the polling interval
		}
	}()
	return func() time.Time {
		cancel()
		<-done
		return last
	}
}

// busyBackends opens 500 sessions. Most sleep in a statement; some are CPU-bound.
func busyBackends(t *testing.T, r *run) {
	t.Helper()
	conns := r.openSessions(500, func(i int) string {
		if i%50 == 0 {
			return "select count(*) from generate_series(1, 1000000000)"
		}
		return "select pg_sleep(60)"
	})
	require.Len(t, conns, 500)
}

func freezePostmaster(t *testing.T, r *run) {
	t.Helper()
	pid, err := r.postmaster()
	require.NoError(t, err)
	r.freeze(pid)
}

// ownDisk puts the data directory of the first node, the initial leader, on a dedicated disk.
func ownDisk(t *testing.T, o *rig.Options) {
	t.Helper()
	disk := os.Getenv(diskEnv)
	if disk == "" {
		pgtest.SkipOrFail(t, "a loop device: start the tests as root")
	}
	dir, err := os.MkdirTemp(disk, "node")
	require.NoError(t, err)
	require.NoError(t, os.Chmod(dir, 0o700))
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	o.DataParentDir = func(name string) string {
		if name == "pg1" {
			return dir
		}
		return ""
	}
	o.Nodes = 2
}

func blockDisk(t *testing.T, r *run) {
	t.Helper()
	require.NoError(t, freeze(os.Getenv(diskEnv)))
	t.Cleanup(func() { _ = thaw(os.Getenv(diskEnv)) })
}

func unblockDisk(t *testing.T, _ *run) {
	t.Helper()
	require.NoError(t, thaw(os.Getenv(diskEnv)))
}

// holderOf returns the holder named in a lease record.
func holderOf(record string) string {
	var r struct {
		Holder string `json:"holder"`
	}
	_ = json.Unmarshal([]byte(record), &r)
	return r.Holder
}
