package server

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	etcdlease "go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.uber.org/zap"

	"github.com/pgregent/pgregent/internal/format/versioned"
)

// A restore must fail if it cannot mark the lease record.
//
//make:ci
func TestRestoreRefusesUnsupportedLeaseRecord(t *testing.T) {
	dir, log := t.TempDir(), zap.NewNop()
	file := datadir.ToBackendFileName(dir)
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	db := backend.NewDefaultBackend(log, file)
	store := mvcc.NewStore(log, db, &etcdlease.FakeLessor{}, mvcc.StoreConfig{})
	store.Put([]byte("/service/demo/lease"), []byte(`{"format":2}`), etcdlease.NoLease)
	store.Commit()
	require.NoError(t, store.Close())
	require.NoError(t, db.Close())

	require.ErrorIs(t, markLeaseRecordsRestored(t.Context(), dir, log), versioned.ErrUnsupported)
}
