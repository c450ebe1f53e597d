package embedded

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestEmbeddedCheckpoints checks that back-to-back checkpoints on the disk that etcd shares with all three servers cause
// no failover. SOAK sets the duration, and needs TMPDIR on a disk. DIRTY sets the megabytes per checkpoint.
func TestEmbeddedCheckpoints(t *testing.T) {
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("SOAK"), "5s"))
	require.NoError(t, err, "SOAK")
	megabytes := 8
	if os.Getenv("SOAK") != "" {
		megabytes = 256
		var disk unix.Statfs_t
		require.NoError(t, unix.Statfs(t.TempDir(), &disk))
		require.NotEqual(t, unix.TMPFS_MAGIC, int(disk.Type), "set TMPDIR to a short path on a disk, such as /tmp")
	}
	megabytes = number(t, "DIRTY", megabytes)
	c := rig.New(t, rig.Options{PGVersion: "18", Nodes: 3, StoreType: rig.EmbeddedStore, BootstrapDCS: quorumCommit})
	for _, n := range c.Nodes {
		n.ReplaceInConfig(`fsync: "off"`, `fsync: "on"`)
		n.ReplaceInConfig("shared_buffers: 16MB", fmt.Sprintf("shared_buffers: %dMB", megabytes*5/4+16))
	}
	c.StartAll()
	primary := c.AwaitReady()
	epoch := leaseEpoch(t, c)
	w := c.StartWriter()
	conn, err := pgx.Connect(t.Context(), strings.Replace(c.DSN(), "connect_timeout=1", "connect_timeout=60", 1))
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	exec := func(sql string) {
		_, err := conn.Exec(t.Context(), sql) // fails if the server is fenced or restarted
		require.NoError(t, err, sql)
	}
	exec("CREATE TABLE dirty (filler text STORAGE PLAIN)")

	began, checkpoints := time.Now(), 0
	for ; time.Since(began) < duration; checkpoints++ {
		exec("TRUNCATE dirty")
		exec(fmt.Sprintf("INSERT INTO dirty SELECT repeat('x', 1900) FROM generate_series(1, %d)", megabytes*128*4))
		exec("CHECKPOINT")
	}
	t.Logf("%d checkpoints of %d MB in %v; longest gap between commits %v", checkpoints, megabytes,
		time.Since(began).Round(time.Second), w.AwaitLongestOutage(began, timeout).Round(time.Millisecond))
	require.Same(t, primary, c.AwaitLeader())
	require.Equal(t, epoch, leaseEpoch(t, c))
	w.Stop()
	require.Zero(t, w.LostWrites())
}

func leaseEpoch(t *testing.T, c *rig.Cluster) uint64 {
	t.Helper()
	var key rig.Key
	rig.Eventually(t, timeout, "the lease is read", func() bool {
		var err error
		key, err = c.Store.Get(lease.KeyLease)
		return err == nil
	})
	record, err := lease.ParseRecord([]byte(key.Value))
	require.NoError(t, err)
	return record.Epoch
}
