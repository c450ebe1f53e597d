package etcd

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/internal/hedged"
)

// session is an etcd lease.
type session struct {
	store *Store
	lease clientv3.LeaseID
	ttl   time.Duration
	ended atomic.Bool // confirmed by the server; a lease is never revived
}

var _ dcs.Session = (*session)(nil)

// OpenSession implements dcs.Store. The TTL is rounded up to whole seconds, and the server raises it to at least 1.5
// election timeouts. An unknown outcome leaves at most a lease without keys, which expires.
func (s *Store) OpenSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	seconds := max(int64(math.Ceil(ttl.Seconds())), s.minTTLSeconds.Load())
	resp, err := hedgedCall(ctx, s, hedged.Idempotent, func(ctx context.Context, _ *endpoint,
		cl *clientv3.Client) (*clientv3.LeaseGrantResponse, error) {
		return cl.Grant(ctx, seconds)
	})
	if err != nil {
		return nil, err
	}
	if resp.TTL > seconds {
		s.config.Logger.WarnContext(ctx, "etcd: the servers raised the session TTL because of their election timeout",
			"requested_seconds", seconds, "granted_seconds", resp.TTL)
		s.minTTLSeconds.Store(resp.TTL)
	}
	return &session{store: s, lease: resp.ID, ttl: time.Duration(resp.TTL) * time.Second}, nil
}

// ID implements dcs.Session. It returns the lease ID in 16 hexadecimal digits.
func (n *session) ID() string { return sessionID(int64(n.lease)) }

// TTL implements dcs.Session.
func (n *session) TTL() time.Duration { return n.ttl }

// Renew implements dcs.Session. Success proves that the lease exists, but nothing about its keys.
func (n *session) Renew(ctx context.Context) error {
	if n.ended.Load() {
		return dcs.ErrSessionLost
	}
	_, err := hedgedCall(ctx, n.store, hedged.Idempotent,
		func(ctx context.Context, e *endpoint, cl *clientv3.Client) (struct{}, error) {
			return struct{}{}, e.keepAlive(ctx, cl.ActiveConnection(), n.lease)
		})
	if errors.Is(err, dcs.ErrSessionLost) {
		n.ended.Store(true)
	}
	return err
}

// SinceRenewal implements dcs.Session. Only Renew renews the session.
func (n *session) SinceRenewal() (ago time.Duration, ok bool) { return 0, false }

// Close implements dcs.Session by revoking the lease.
func (n *session) Close(ctx context.Context) error {
	if n.ended.Load() {
		return nil
	}
	_, err := hedgedCall(ctx, n.store, hedged.Idempotent,
		func(ctx context.Context, _ *endpoint, cl *clientv3.Client) (struct{}, error) {
			_, err := cl.Revoke(ctx, n.lease)
			if errors.Is(err, rpctypes.ErrLeaseNotFound) {
				err = nil // already expired or revoked
			}
			return struct{}{}, err
		})
	if err == nil {
		n.ended.Store(true)
	}
	return err
}
