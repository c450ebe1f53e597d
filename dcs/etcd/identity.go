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

// staleResponseError reports a response with a lower revision than an earlier one. Either the etcd member has served
// stale data, on which no decision may be based (hazard A13), or the cluster has lost data.
type staleResponseError struct{ got, want int64 }

// Error implements error.
func (e *staleResponseError) Error() string {
	return fmt.Sprintf("the endpoint is at revision %d, but revision %d was seen earlier: it is stale, or the cluster has "+
		"lost data; restart the agent if etcd was restored from a backup", e.got, e.want)
}

// checkClusterID checks the cluster ID of a response. The first response sets the expected ID. A new ID is accepted
// once all configured endpoints report it, which means that the cluster was replaced.
func (e *endpoint) checkClusterID(conn *grpc.ClientConn, header *pb.ResponseHeader) error {
	got := header.GetClusterId()
	p := e.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case got == 0: // a response without a header
		return nil
	case p.clusterID == 0:
		p.clusterID = got
	case p.clusterID != got:
		p.wrongClusterIDs[e], e.verifiedConn = got, nil
		if !e.fromConfig || slices.ContainsFunc(p.endpoints, func(o *endpoint) bool { return o.fromConfig && p.wrongClusterIDs[o] != got }) {
			return &wrongClusterError{got, p.clusterID}
		}
		p.config.Logger.Warn("etcd: cluster ID changed", "old", fmt.Sprintf("%x", p.clusterID), "new",
			fmt.Sprintf("%x", got))
		p.clusterID, p.revision = got, 0
		clear(p.wrongClusterIDs)
		clear(p.staleResponses)
	}
	delete(p.wrongClusterIDs, e)
	e.hasResponded, e.verifiedConn = true, conn
	return nil
}

// verifyClusterIDOnFirstUse checks, before a connection is first used, that it reaches the expected cluster. The very
// first connection needs no check.
func (e *endpoint) verifyClusterIDOnFirstUse(ctx context.Context, cl *clientv3.Client) error {
	e.pool.mu.Lock()
	known := e.pool.clusterID == 0 || e.verifiedConn == cl.ActiveConnection()
	e.pool.mu.Unlock()
	if known {
		return nil
	}
	resp, err := pb.NewMaintenanceClient(cl.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	return e.checkClusterID(cl.ActiveConnection(), resp.Header)
}

// interceptUnary intercepts every request. It fails fast without a connection, whereas the etcd client would wait even
// if other endpoints are available. It rejects responses from the wrong cluster and stale responses.
func (e *endpoint) interceptUnary(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	seen := e.pool.highestRevision()
	if err := invoke(ctx, method, req, reply, cc, append(opts, grpc.WaitForReady(false))...); err != nil {
		return err
	}
	r, ok := reply.(interface{ GetHeader() *pb.ResponseHeader })
	if !ok {
		return nil
	}
	if err := e.checkClusterID(cc, r.GetHeader()); err != nil || !isLinearizable(req) {
		return err
	}
	return e.rejectStaleRevision(seen, r.GetHeader().GetRevision())
}

// isLinearizable reports whether the response to req must reflect every response received before req was sent.
func isLinearizable(req any) bool {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return !r.Serializable
	case *pb.TxnRequest:
		return true
	}
	return false
}

// highestRevision returns the highest revision seen in any response.
func (p *pool) highestRevision() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.revision
}

// rejectStaleRevision rejects a response whose revision, got, is lower than seen, the result of highestRevision when the
// request was sent. A lower revision is accepted only after every configured endpoint has returned one twice: the
// cluster has then lost data, and rejecting its responses would not help.
func (e *endpoint) rejectStaleRevision(seen, got int64) error {
	p := e.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if got >= seen {
		delete(p.staleResponses, e)
		p.revision = max(p.revision, got)
		return nil
	}
	p.staleResponses[e]++
	if !e.fromConfig || slices.ContainsFunc(p.endpoints, func(o *endpoint) bool { return o.fromConfig && p.staleResponses[o] < 2 }) {
		return &staleResponseError{got, seen}
	}
	p.config.Logger.Error("etcd: revision went backward; the cluster has lost data", "old_revision", seen, "new_revision", got)
	p.revision = got
	clear(p.staleResponses)
	return nil
}

// interceptStream intercepts the creation of every stream, so that it fails fast without a connection.
func interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer,
	opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return streamer(ctx, desc, cc, method, append(opts, grpc.WaitForReady(false))...)
}
