package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/problem"
)

//go:embed schema.sql
var schema string

// Store implements dcs.Store for one key prefix in a PostgreSQL table. It is safe for concurrent use.
type Store struct {
	pool   *pool
	prefix string
}

var _ dcs.Store = (*Store)(nil)

// Open connects to dsn, a libpq connection string, and creates the tables if needed. The role needs CREATE on the
// database, or on the schema pgregent_store if it exists.
func Open(ctx context.Context, dsn, prefix string) (*Store, error) {
	c, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, fmt.Errorf("customstore: %w", err)
	}
	c.RuntimeParams["default_transaction_isolation"] = "read committed" // see schema.sql
	c.RuntimeParams["synchronous_commit"] = "on"                        // acknowledged writes must be durable
	s := &Store{pool: newPool(c), prefix: prefix + "/"}
	if err := s.pool.withConn(ctx, func(conn *pgx.Conn) error {
		return conn.PgConn().Exec(ctx, schema).Close()
	}); err != nil {
		_ = s.Close()
		return nil, fmt.Errorf("customstore: %w", err)
	}
	return s, nil
}

// execWrite runs a modifying statement and classifies its error as package dcs requires.
func (s *Store) execWrite(ctx context.Context, result any, sql string, args ...any) error {
	sent := false
	err := s.pool.withConn(ctx, func(conn *pgx.Conn) error {
		sent = true
		if result == nil {
			_, err := conn.Exec(ctx, sql, args...)
			return err
		}
		return conn.QueryRow(ctx, sql, args...).Scan(result)
	})
	var refusal *pgconn.PgError
	switch {
	case err == nil:
		return nil
	case errors.Is(err, pgx.ErrNoRows): // the renewal found no live session
		return dcs.ErrSessionLost
	case errors.As(err, &refusal) && refusal.Code == "DC001":
		return fmt.Errorf("%w: %s", dcs.ErrConflict, refusal.Message)
	case errors.As(err, &refusal) && refusal.Code == "23503": // foreign key violation: no such session
		return fmt.Errorf("%w: %s", dcs.ErrSessionLost, refusal.Detail)
	case errors.As(err, &refusal) && refusal.Code[:2] != "57": // rolled back; class 57 is a server shutdown
		return err
	case !sent || pgconn.SafeToRetry(err):
		return err
	}
	return fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
}

// Read implements dcs.Store. There is a single server, so reads are never stale.
func (s *Store) Read(ctx context.Context) (dcs.Snapshot, error) {
	var snap dcs.Snapshot
	high := s.prefix[:len(s.prefix)-1] + "0" // the byte after '/'
	err := s.pool.withConn(ctx, func(conn *pgx.Conn) error {
		const sql = "SELECT key, value, version, coalesce(session, 0) FROM pgregent_store.read_items($1, $2)"
		rows, err := conn.Query(ctx, sql, []byte(s.prefix), []byte(high))
		if err != nil {
			return err
		}
		defer rows.Close()
		for rows.Next() {
			var key, value []byte
			var version, session int64
			if err := rows.Scan(&key, &value, &version, &session); err != nil {
				return err
			}
			it := dcs.Item{Key: string(key[len(s.prefix):]), Value: value, Version: dcs.Version(version)}
			if session != 0 {
				it.Session = sessionID(session)
			}
			snap.Items = append(snap.Items, it)
		}
		return rows.Err()
	})
	if err != nil {
		return dcs.Snapshot{}, err
	}
	return snap, nil
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (dcs.Result, error) {
	if err := s.Limits().Check(txn); err != nil {
		return dcs.Result{}, err
	}
	ifKeys, keys, values := [][]byte{}, [][]byte{}, [][]byte{} // empty, not nil, which would be NULL
	ifVersions, sessions, deletes := []int64{}, []int64{}, []bool{}
	for _, c := range txn.If {
		ifKeys, ifVersions = append(ifKeys, []byte(s.prefix+c.Key)), append(ifVersions, int64(c.Version))
	}
	for _, o := range txn.Then {
		session, err := parseSessionID(o.Session)
		if err != nil {
			return dcs.Result{}, err
		}
		keys, values = append(keys, []byte(s.prefix+o.Key)), append(values, append([]byte{}, o.Value...))
		sessions, deletes = append(sessions, session), append(deletes, o.Delete)
	}
	var versions []int64
	const sql = "SELECT pgregent_store.commit_txn($1, $2, $3, $4, $5, $6)"
	if err := s.execWrite(ctx, &versions, sql, ifKeys, ifVersions, keys, values, sessions, deletes); err != nil {
		return dcs.Result{}, err
	}
	r := dcs.Result{Versions: make(map[string]dcs.Version)}
	for i, o := range txn.Then {
		if !o.Delete {
			r.Versions[o.Key] = dcs.Version(versions[i])
		}
	}
	return r, nil
}

// Limits implements dcs.Store. Sessions are expired by every Read and Commit, and twice a second by every watch. The
// allowed expiry delay leaves room for a busy server.
func (s *Store) Limits() dcs.Limits {
	return dcs.Limits{MinTTL: time.Second, MaxValue: 1 << 20, MaxOps: 256, MaxExpiryDelay: 2 * time.Second}
}

// Cached implements dcs.Store. This backend keeps no cache.
func (s *Store) Cached() (snap dcs.Snapshot, age time.Duration, ok bool) { return snap, 0, false }

// Problems implements dcs.Store. This backend reports none.
func (s *Store) Problems() []problem.Problem { return nil }

// Close implements dcs.Store.
func (s *Store) Close() error {
	s.pool.close()
	return nil
}
