package server

import (
	"context"
	"errors"
	"math"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"go.etcd.io/etcd/server/v3/embed"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

// replaceJSONGateway replaces etcd's JSON gateway with one that forwards the caller's certificate under the metadata key
// callerKey. etcd's gateway presents only the server's certificate. A witness could then write through a data member's
// gateway, and patronictl could not write through a witness's.
func replaceJSONGateway(ctx context.Context, s *embed.Config, callerKey string) error {
	tlsConfig, err := s.ClientTLSInfo.ClientConfig()
	if err != nil {
		return err
	}
	// The other end is this process, whose certificate need not name the address that it listens on.
	tlsConfig.InsecureSkipVerify = true
	conn, err := grpc.NewClient("passthrough:///"+s.ListenClientUrls[0].Host, grpc.WithNoProxy(),
		grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return err
	}
	format := &runtime.JSONPb{}
	format.UseProtoNames = true
	format.DiscardUnknown = true
	forwardCaller := func(_ context.Context, r *http.Request) metadata.MD {
		return metadata.Pairs(callerKey, string(r.TLS.PeerCertificates[0].Raw)) // The listener requires a certificate.
	}
	mux := runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, format), runtime.WithMetadata(forwardCaller))
	s.EnableGRPCGateway = false
	s.UserHandlers = map[string]http.Handler{"/v3/": mux}
	return errors.Join(
		gw.RegisterKVHandler(ctx, mux, conn),
		gw.RegisterWatchHandler(ctx, mux, conn),
		gw.RegisterLeaseHandler(ctx, mux, conn),
		gw.RegisterClusterHandler(ctx, mux, conn),
		gw.RegisterMaintenanceHandler(ctx, mux, conn),
		gw.RegisterAuthHandler(ctx, mux, conn),
	)
}
