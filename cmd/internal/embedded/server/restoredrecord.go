package server

import (
	"context"
	"errors"
	"path"

	etcdlease "go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.uber.org/zap"

	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/format/versioned"
)

// markLeaseRecordsRestored marks each lease record in the data directory of a stopped etcd as restored, so that it is
// acquired only when every member has confirmed it (rule R17).
//
// A member notices a restore by itself only if its copy is newer than the backup. One that was down since the backup would
// otherwise become the leader without the commits of the leaders that it has missed.
func markLeaseRecordsRestored(ctx context.Context, dataDir string, log *zap.Logger) (err error) {
	db := backend.NewDefaultBackend(log, datadir.ToBackendFileName(dataDir))
	store := mvcc.NewStore(log, db, &etcdlease.FakeLessor{}, mvcc.StoreConfig{})
	defer func() { err = errors.Join(err, store.Close(), db.Close()) }()

	all, err := store.Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{})
	if err != nil {
		return err
	}
	for i := range all.KVs {
		key := all.KVs[i].Key
		if path.Base(string(key)) != lease.KeyLease {
			continue
		}
		record, err := lease.ParseRecord(all.KVs[i].Value)
		switch {
		case errors.Is(err, versioned.ErrUnsupported):
			return err // The release that wrote the record would trust it without the mark.
		case err != nil:
			continue // Members treat a damaged record as lost.
		}
		record.RestoredAt = record.Stamp()
		value, err := record.Encode()
		if err != nil {
			return err
		}
		store.Put(key, value, etcdlease.NoLease)
	}
	store.Commit()
	return nil
}
