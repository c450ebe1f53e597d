package agent_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/postgres"
)

// slowDisk receives the copy of the dynamic configuration. Each write blocks until word is signaled.
type slowDisk struct {
	word chan struct{}

	mu      sync.Mutex
	writing int
	most    int
	full    bool     // writes fail
	begun   []string // marks of the started writes, in order
	last    string   // mark of the last completed write
}

func (d *slowDisk) set(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *slowDisk) state() (begun []string, last string, most int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return append(begun, d.begun...), d.last, d.most
}

// write ignores its context, like a stalled disk.
func (d *slowDisk) write(_ context.Context, _ string, b []byte) error {
	var m struct {
		Mark string `json:"mark"`
	}
	_ = json.Unmarshal(b, &m)
	d.set(func() { d.begun, d.writing = append(d.begun, m.Mark), d.writing+1; d.most = max(d.most, d.writing) })
	<-d.word
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writing--; d.full {
		return syscall.ENOSPC
	}
	d.last = m.Mark
	return nil
}

func (b *bubble) mark(mark string) {
	b.t.Helper()
	_, err := ops.ChangeConfig(b.t.Context(), b.nodes["a"].node, ops.ConfigChange{Patch: map[string]any{"mark": mark}})
	require.NoError(b.t, err)
}

func slowCopy(t *testing.T) (*bubble, *slowDisk) {
	b := newBubbleWith(t, map[string]any{"mark": "0", "failsafe_mode": false})
	disk := &slowDisk{word: make(chan struct{})}
	b.make("a")
	n := b.nodes["a"]
	n.fake.SetPaths(postgres.Paths{DataDir: t.TempDir()})
	n.prepare = func(n *agent.Node) { n.SetWriteCopy(disk.write) }
	b.start("a")
	b.until("healthy", 20*time.Second, b.healthy)
	b.until("the first copy is being written", 10*time.Second, func() bool {
		begun, _, _ := disk.state()
		return len(begun) == 1
	})
	return b, disk
}

// Copies are written one at a time, and the newest value follows a slow write.
func TestOneCopyAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		defer b.stop()
		for i := 1; i <= 3; i++ {
			b.mark(fmt.Sprint(i))
			b.until("the configuration is applied", 10*time.Second, func() bool {
				return b.nodes["a"].node.Report().Cluster.Config.Raw["mark"] == fmt.Sprint(i)
			})
		}
		require.NotNil(t, b.leader(), "the HA loop must keep running")
		disk.word <- struct{}{}
		b.until("the newest copy is being written", 5*time.Second, func() bool {
			begun, _, _ := disk.state()
			return len(begun) == 2
		})
		disk.word <- struct{}{}
		b.until("the newest copy is saved", 5*time.Second, func() bool { _, last, _ := disk.state(); return last == "3" })
		begun, _, most := disk.state()
		require.Equal(t, []string{"0", "3"}, begun)
		require.Equal(t, 1, most)
	})
}

// A failed write is repeated although the configuration has not changed, but not in every cycle.
func TestFailedCopyIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		defer b.stop()
		disk.set(func() { disk.full = true })
		close(disk.word)
		<-time.After(30 * time.Second)
		disk.set(func() { disk.full = false })
		b.until("the copy is saved", time.Minute, func() bool { _, last, _ := disk.state(); return last == "0" })
		begun, _, _ := disk.state()
		require.Len(t, begun, 2)
	})
}

// A stalled disk delays Run's return only briefly, and fencing not at all.
func TestHungCopyDoesNotBlockRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		n := b.nodes["a"]
		n.store.Inject(faultydcs.Hang, 0)
		var deadline time.Time
		b.until("the primary is fenced", 10*time.Second, func() bool {
			if r := n.node.Report(); r.IsLeader {
				deadline = r.LeaderUntil
			}
			return n.fake.Process() == nil
		})
		require.False(t, time.Now().After(deadline))
		n.cancel()
		asked := time.Now()
		require.NoError(t, <-n.done)
		require.Less(t, time.Since(asked), 5*time.Second)
		begun, last, _ := disk.state()
		require.Len(t, begun, 1)
		require.Empty(t, last)
		close(disk.word)
	})
}

// Run waits for a write in progress, so that nothing is written after it returns.
func TestRunWaitsForItsCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		b.nodes["a"].cancel()
		time.AfterFunc(400*time.Millisecond, func() { close(disk.word) })
		require.NoError(t, <-b.nodes["a"].done)
		_, last, _ := disk.state()
		require.Equal(t, "0", last)
	})
}

// A canceled write neither replaces the file nor leaves a temporary one.
func TestLateCopyReplacesNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "patroni.dynamic.json")
	ctx, cancel := context.WithCancel(t.Context())
	require.NoError(t, agent.WriteConfigCopy(ctx, path, []byte("{}")))
	cancel()
	require.ErrorIs(t, agent.WriteConfigCopy(ctx, path, []byte(`{"ttl":8}`)), context.Canceled)
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "{}", string(b))
	files, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, files, 1)
}
