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

// keepAliveStream renews leases, one at a time. It stays open between renewals, so that each costs the server one
// message instead of a new stream.
type keepAliveStream struct {
	conn   *grpc.ClientConn
	stream pb.Lease_LeaseKeepAliveClient
	cancel context.CancelFunc
}

// keepAlive renews a lease once. Client.KeepAliveOnce would open a new stream each time, and retries forever without
// backoff while the server is unavailable.
//
// The cached stream may have broken since its last use, so a failure on it is retried on a new stream.
func (e *endpoint) keepAlive(ctx context.Context, conn *grpc.ClientConn, lease clientv3.LeaseID) error {
	if r := e.takeIdleKeepAliveStream(conn); r != nil {
		if resp, err := r.renew(ctx, lease); err == nil {
			e.putIdleKeepAliveStream(r)
			return e.checkKeepAliveResponse(conn, resp)
		}
		if err := ctx.Err(); err != nil {
			return status.FromContextError(err).Err()
		}
	}
	r, err := openKeepAliveStream(ctx, conn)
	if err != nil {
		return err
	}
	resp, err := r.renew(ctx, lease)
	if err != nil {
		return err
	}
	e.putIdleKeepAliveStream(r)
	return e.checkKeepAliveResponse(conn, resp)
}

// checkKeepAliveResponse validates the response to a renewal.
func (e *endpoint) checkKeepAliveResponse(conn *grpc.ClientConn, resp *pb.LeaseKeepAliveResponse) error {
	if err := e.checkClusterID(conn, resp.Header); err != nil {
		return err // another cluster's response says nothing about the lease
	}
	if resp.TTL <= 0 {
		return dcs.ErrSessionLost
	}
	return nil
}

// openKeepAliveStream opens a stream that outlives ctx. It is closed when a renewal on it fails or the connection
// closes.
func openKeepAliveStream(ctx context.Context, conn *grpc.ClientConn) (*keepAliveStream, error) {
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)() // while it is being opened
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(streamCtx)
	if err != nil {
		cancel()
		return nil, err
	}
	return &keepAliveStream{conn: conn, stream: stream, cancel: cancel}, nil
}

// renew sends one renewal and waits for the response. On an error or when ctx is done it closes the stream, so that a
// late response cannot be mistaken for that of the next renewal.
func (r *keepAliveStream) renew(ctx context.Context, lease clientv3.LeaseID) (*pb.LeaseKeepAliveResponse, error) {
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

func (r *keepAliveStream) exchange(lease clientv3.LeaseID) (*pb.LeaseKeepAliveResponse, error) {
	if err := r.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err // after io.EOF, Recv returns the actual error
	}
	resp, err := r.stream.Recv()
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("the stream closed before the renewal was acknowledged: %w", io.ErrUnexpectedEOF)
	}
	if err == nil && resp.ID != int64(lease) {
		return nil, fmt.Errorf("etcd responded for lease %x to a renewal of lease %x", resp.ID, int64(lease))
	}
	return resp, err
}

// takeIdleKeepAliveStream returns the idle stream on conn for the caller's exclusive use, or nil.
func (e *endpoint) takeIdleKeepAliveStream(conn *grpc.ClientConn) *keepAliveStream {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	r := e.idleKeepAlive
	e.idleKeepAlive = nil
	if r != nil && r.conn != conn {
		r.cancel()
		return nil
	}
	return r
}

// putIdleKeepAliveStream caches a stream for the next renewal. One is enough, because concurrent renewals are rare.
func (e *endpoint) putIdleKeepAliveStream(r *keepAliveStream) {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	if e.idleKeepAlive != nil || e.pool.closed {
		r.cancel()
		return
	}
	e.idleKeepAlive = r
}
