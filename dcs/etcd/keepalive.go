package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pgregent/pgregent/dcs"
)

// renewals is a stream on which leases are renewed, one at a time. It stays open between two renewals, so that each
// costs the server one message instead of a stream's beginning, message and end.
type renewals struct {
	conn   *grpc.ClientConn
	stream pb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

// keepAlive renews a lease once. Client.KeepAliveOnce does the same on a stream of its own, and tries again for ever,
// without a pause, when the server is unavailable.
//
// A stream that broke since its last use says nothing about the server as it is now, so that the renewal goes over a
// new one.
func (e *endpoint) keepAlive(ctx context.Context, conn *grpc.ClientConn, lease clientv3.LeaseID) error {
	if r := e.takeRenewals(conn); r != nil {
		if resp, err := r.renew(ctx, lease); err == nil {
			e.returnRenewals(r)
			return e.renewed(conn, resp)
		}
		if err := ctx.Err(); err != nil {
			return status.FromContextError(err).Err()
		}
	}
	r, err := begin(ctx, conn)
	if err != nil {
		return err
	}
	resp, err := r.renew(ctx, lease)
	if err != nil {
		return err
	}
	e.returnRenewals(r)
	return e.renewed(conn, resp)
}

// renewed judges the server's answer.
func (e *endpoint) renewed(conn *grpc.ClientConn, resp *pb.LeaseKeepAliveResponse) error {
	if err := e.identify(conn, resp.Header); err != nil {
		return err // another cluster does not know the lease, which says nothing
	}
	if resp.TTL <= 0 {
		return dcs.ErrSessionLost
	}
	return nil
}

// begin opens a stream. It outlives ctx, as long as no renewal fails on it, and ends with the connection at the latest.
func begin(ctx context.Context, conn *grpc.ClientConn) (*renewals, error) {
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)() // while it is being opened
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(life)
	if err != nil {
		cancel()
		return nil, err
	}
	return &renewals{conn: conn, stream: stream, cancel: cancel}, nil
}

// renew sends one renewal and waits for its answer. After an error, or the end of ctx, the stream is closed: an answer
// that comes late must not be taken for that to the next one.
func (r *renewals) renew(ctx context.Context, lease clientv3.LeaseID) (*pb.LeaseKeepAliveResponse, error) {
	stop := context.AfterFunc(ctx, r.cancel)
	resp, err := r.exchange(lease)
	if !stop() {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		r.cancel()
		return nil, err
	}
	return resp, nil
}

func (r *renewals) exchange(lease clientv3.LeaseID) (*pb.LeaseKeepAliveResponse, error) {
	if err := r.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err // at io.EOF the reason comes from Recv
	}
	resp, err := r.stream.Recv()
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("the renewal was not answered: %w", io.ErrUnexpectedEOF)
	}
	if err == nil && resp.ID != int64(lease) {
		return nil, fmt.Errorf("etcd answered for the lease %x when it was asked to renew %x", resp.ID, int64(lease))
	}
	return resp, err
}

// takeRenewals is the stream that is open over a connection, for the caller alone; nil: there is none.
func (e *endpoint) takeRenewals(conn *grpc.ClientConn) *renewals {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	r := e.idle
	e.idle = nil
	if r != nil && r.conn != conn {
		r.cancel()
		return nil
	}
	return r
}

// returnRenewals keeps a stream for the next renewal. One is enough: those of two sessions at once are rare.
func (e *endpoint) returnRenewals(r *renewals) {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	if e.idle != nil || e.pool.closed {
		r.cancel()
		return
	}
	e.idle = r
}
