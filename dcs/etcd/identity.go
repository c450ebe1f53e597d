package etcd

import (
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// wrongClusterError reports an endpoint that belongs to a different etcd cluster. A member may advertise an address
// such as http://localhost:2379, where another etcd listens on this host. Using it would create a second leader lease.
type wrongClusterError struct{ got, want uint64 }

// Error implements error.
func (e *wrongClusterError) Error() string {
	return fmt.Sprintf("the endpoint belongs to etcd cluster %x, but the others belong to %x; "+
		"remove it from the configuration, or restart the agent if the cluster was replaced", e.got, e.want)
}

// staleError reports a response that is older than an earlier one: the member is stale (hazard A13), or the cluster has
// lost data.
type staleError struct{ got, want int64 }

// Error implements error.
func (e *staleError) Error() string {
	return fmt.Sprintf("the endpoint is at revision %d, but revision %d was seen earlier: it is stale, or the cluster has "+
		"lost data; restart the agent if etcd was restored from a backup", e.got, e.want)
}

// identify checks the cluster ID of a response. The first response sets the expected ID. A new ID is accepted once all
// configured endpoints report it, which means that the cluster was replaced.
func (e *endpoint) identify(conn *grpc.ClientConn, header *pb.ResponseHeader) error {
	got := header.GetClusterId()
	p := e.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case got == 0: // a response without a header
		return nil
	case p.cluster == 0:
		p.cluster = got
	case p.cluster != got:
		p.foreign[e], e.verifiedConn = got, nil
		if !e.configured || slices.ContainsFunc(p.order, func(o *endpoint) bool { return o.configured && p.foreign[o] != got }) {
			return &wrongClusterError{got, p.cluster}
		}
		p.config.Logger.Warn("etcd: cluster ID changed", "old", fmt.Sprintf("%x", p.cluster), "new",
			fmt.Sprintf("%x", got))
		p.cluster, p.revision = got, 0
		clear(p.foreign)
		clear(p.behind)
	}
	delete(p.foreign, e)
	e.responded, e.verifiedConn = true, conn
	return nil
}

// verify checks, before a connection is first used, that it reaches the expected cluster. The very first connection
// needs no check.
func (e *endpoint) verify(ctx context.Context, cl *clientv3.Client) error {
	e.pool.mu.Lock()
	known := e.pool.cluster == 0 || e.verifiedConn == cl.ActiveConnection()
	e.pool.mu.Unlock()
	if known {
		return nil
	}
	resp, err := pb.NewMaintenanceClient(cl.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	return e.identify(cl.ActiveConnection(), resp.Header)
}

// unary intercepts every request. It fails fast without a connection, whereas the etcd client would wait even if other
// endpoints are available. It rejects responses from the wrong cluster and stale responses.
func (e *endpoint) unary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	seen := e.pool.newest()
	if err := invoke(ctx, method, req, reply, cc, append(opts, grpc.WaitForReady(false))...); err != nil {
		return err
	}
	r, ok := reply.(interface{ GetHeader() *pb.ResponseHeader })
	if !ok {
		return nil
	}
	if err := e.identify(cc, r.GetHeader()); err != nil || !linearizable(req) {
		return err
	}
	return e.advance(seen, r.GetHeader().GetRevision())
}

// linearizable reports whether the response to req must reflect every response received before req was sent.
func linearizable(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return !r.Serializable
	case *pb.TxnRequest:
		return true
	}
	return false
}

// newest returns the highest revision seen in any response.
func (p *pool) newest() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.revision
}

// advance checks the revision of a response. seen is the result of newest when the request was sent. A lower revision
// is accepted only after every configured endpoint has returned one twice: the cluster has then lost data, and
// rejecting its responses would not help.
func (e *endpoint) advance(seen, got int64) error {
	p := e.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if got >= seen {
		delete(p.behind, e)
		p.revision = max(p.revision, got)
		return nil
	}
	p.behind[e]++
	if !e.configured || slices.ContainsFunc(p.order, func(o *endpoint) bool { return o.configured && p.behind[o] < 2 }) {
		return &staleError{got, seen}
	}
	p.config.Logger.Error("etcd: revision went backward; the cluster has lost data", "old_revision", seen, "new_revision", got)
	p.revision = got
	clear(p.behind)
	return nil
}

// stream intercepts the creation of every stream, so that it fails fast without a connection.
func stream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return streamer(ctx, desc, cc, method, append(opts, grpc.WaitForReady(false))...)
}
