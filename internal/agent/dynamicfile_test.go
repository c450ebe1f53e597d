package agent_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/postgres"
)

// slowDisk is where the copy of the dynamic configuration goes; it waits for a word before each write.
type slowDisk struct {
	word chan struct{}

	mu      sync.Mutex
	writing int
	most    int
	begun   []string // marks, as they came
	last    string   // the mark of the file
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

// write waits for its word whatever ctx says, as a disk that hangs does.
func (d *slowDisk) write(_ context.Context, _ string, b []byte) error {
	var m struct {
		Mark string `json:"mark"`
	}
	_ = json.Unmarshal(b, &m)
	d.set(func() { d.begun, d.writing = append(d.begun, m.Mark), d.writing+1; d.most = max(d.most, d.writing) })
	<-d.word
	d.set(func() { d.writing--; d.last = m.Mark })
	return nil
}

func (b *bubble) mark(mark string) {
	b.t.Helper()
	_, err := b.nodes["a"].node.ChangeConfig(b.t.Context(), false, func(c json.RawMessage) (json.RawMessage, error) {
		var m map[string]any
		if err := json.Unmarshal(c, &m); err != nil {
			return nil, err
		}
		m["mark"] = mark
		return json.Marshal(m)
	})
	require.NoError(b.t, err)
}

func slowCopy(t *testing.T) (*bubble, *slowDisk) {
	b := newBubbleWith(t, map[string]any{"mark": "0", "failsafe_mode": false})
	disk := &slowDisk{word: make(chan struct{})}
	b.make("a")
	n := b.nodes["a"]
	n.fake.SetPlaces(postgres.Places{DataDir: t.TempDir()})
	n.prepare = func(n *agent.Node) { n.SetWriteCopy(disk.write) }
	b.start("a")
	b.until("healthy", 20*time.Second, b.healthy)
	b.until("the first copy is being written", 10*time.Second, func() bool {
		begun, _, _ := disk.state()
		return len(begun) == 1
	})
	return b, disk
}

// While a copy is being written on a disk that is slow, no other one is: the newest value is written after it.
func TestOneCopyAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		defer b.stop()
		for i := 1; i <= 3; i++ {
			b.mark(fmt.Sprint(i))
			b.until("it is in force", 10*time.Second, func() bool {
				return b.nodes["a"].node.Report().Cluster.Config.Raw["mark"] == fmt.Sprint(i)
			})
		}
		require.NotNil(t, b.leader(), "the loop goes on")
		disk.word <- struct{}{}
		b.until("the newest one is being written", 5*time.Second, func() bool {
			begun, _, _ := disk.state()
			return len(begun) == 2
		})
		disk.word <- struct{}{}
		b.until("it is written", 5*time.Second, func() bool { _, last, _ := disk.state(); return last == "3" })
		begun, _, most := disk.state()
		require.Equal(t, []string{"0", "3"}, begun)
		require.Equal(t, 1, most)
	})
}

// A disk that hangs keeps Run from returning for a moment at most, and no fence waits for it.
func TestHungCopyDoesNotKeepRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, disk := slowCopy(t)
		n := b.nodes["a"]
		n.store.Inject(memory.Hang, 0)
		var deadline time.Time
		b.until("it is fenced", 10*time.Second, func() bool {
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

// Run waits for a copy that is about to be written: afterwards nothing of it writes any more.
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

// A copy that comes too late replaces nothing, and leaves nothing behind.
func TestLateCopyReplacesNothing(t *testing.T) {
	path := filepath.Join(t.TempDir(), "patroni.dynamic.json")
	ctx, cancel := context.WithCancel(t.Context())
	require.NoError(t, agent.WriteBeside(ctx, path, []byte("{}")))
	cancel()
	require.ErrorIs(t, agent.WriteBeside(ctx, path, []byte(`{"ttl":8}`)), context.Canceled)
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "{}", string(b))
	files, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, files, 1)
}
