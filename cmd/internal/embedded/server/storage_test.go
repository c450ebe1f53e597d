package server

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/embedded"
)

func TestRestore(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1)[0]
	n.put("k", "saved")
	const leaseKey = "/service/main/" + lease.KeyLease
	released, err := lease.Record{Epoch: 3, State: lease.StateReleased, Proof: lease.ProofEmpty}.Encode()
	require.NoError(t, err)
	n.put(leaseKey, string(released))
	file := filepath.Join(t.TempDir(), "snapshot.db")
	n.do(func(ctx context.Context, c *embedded.Client) error { return c.SaveSnapshot(ctx, file) })
	n.put("k", "later")
	_, oldCluster := n.get("k")
	n.kill()

	data, err := os.ReadFile(file)
	require.NoError(t, err)
	require.True(t, embedded.IsSnapshot(data))
	require.False(t, embedded.IsSnapshot(data[1:]))
	require.NoError(t, embedded.PrepareRestore(n.Config, data))
	n.start()
	value, newCluster := n.get("k")
	require.Equal(t, "saved", value)
	require.NotEqual(t, oldCluster, newCluster)
	value, _ = n.get(leaseKey)
	record, err := lease.ParseRecord([]byte(value))
	require.NoError(t, err)
	require.True(t, record.IsRestored())
	replaced, _ := filepath.Glob(filepath.Join(n.DataDir, "replaced-*", "wal"))
	require.Len(t, replaced, 1)
	awaitVoters(t, n, n.admit("m1"), n.admit("m2"))
}

func (n *node) databaseSize() int64 {
	info, err := os.Stat(filepath.Join(n.EtcdMemberDir(), "snap", "db"))
	require.NoError(n.t, err)
	return info.Size()
}

func TestHistoryIsCompactedAndDefragmented(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1)[0]
	write := func(times, size int) {
		n.do(func(ctx context.Context, c *embedded.Client) (err error) {
			for ; times > 0 && err == nil; times-- {
				_, err = c.Put(ctx, "k", strings.Repeat("x", size))
			}
			return err
		})
	}
	write(20, 1<<20)
	require.Greater(t, n.databaseSize(), int64(10<<20))
	write(2*retainedRevisions+100, 10)
	eventually(t, "the database shrinks", func() bool { return n.databaseSize() < 2<<20 })
}

func TestRecoveryFromExhaustedQuota(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1)[0]
	n.do(func(ctx context.Context, c *embedded.Client) error {
		for value := strings.Repeat("x", 1<<20); ; {
			_, err := c.Put(ctx, "filler/"+time.Now().String(), value)
			if errors.Is(err, rpctypes.ErrNoSpace) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	})
	n.do(func(ctx context.Context, c *embedded.Client) error {
		_, err := c.Delete(ctx, "filler/", clientv3.WithPrefix())
		return err
	})
	n.put("k", "v")
}

func TestRenewedCertificateIsServed(t *testing.T) {
	t.Parallel()
	n := newCluster(t, 1)[0]
	n.ca.IssueServerCert(n.Name)
	renewed, err := tls.LoadX509KeyPair(n.Cert, n.Key)
	require.NoError(t, err)
	for _, address := range []string{n.ConnectAddress, n.PeerConnectAddress} {
		conn, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{renewed}})
		require.NoError(t, err)
		require.Equal(t, renewed.Certificate[0], conn.ConnectionState().PeerCertificates[0].Raw)
		_ = conn.Close()
	}
}

func TestRotateSnapshots(t *testing.T) {
	dir := t.TempDir()
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	save := func(path string) error { return os.WriteFile(path, nil, 0o600) }
	require.NoError(t, save(filepath.Join(dir, "operator.db")))
	for range 2 * 30 {
		now = now.Add(snapshotInterval / 2)
		require.NoError(t, rotateSnapshots(dir, now, save))
	}
	failure := errors.New("disk full")
	require.ErrorIs(t, rotateSnapshots(dir, now.Add(snapshotInterval), func(string) error { return failure }), failure)

	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, retainedSnapshots+1)
	require.Equal(t, "20260101T063000Z.db", entries[0].Name())
	require.Equal(t, "operator.db", entries[retainedSnapshots].Name())
}
