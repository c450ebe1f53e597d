package server

import (
	"net/url"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"

	"github.com/pgregent/pgregent/internal/embedded"
)

// quotaBytes limits the database. A cluster's keys and their retained history take about 2 MB.
const quotaBytes = 256 << 20

// etcdConfig returns the settings for restarting a member from its data.
func etcdConfig(c embedded.Config, log *zap.Logger) *embed.Config {
	s := embed.NewConfig()
	s.Name = c.Name
	s.Dir = c.DataDir
	s.ListenClientUrls = urls(c.Listen)
	s.AdvertiseClientUrls = urls(c.ConnectAddress)
	s.ListenPeerUrls = urls(c.PeerListen)
	s.AdvertisePeerUrls = urls(c.PeerConnectAddress)
	s.InitialCluster = c.Name + "=" + c.PeerURL()
	// With etcd's default, "new", a directory that is wiped at the wrong moment would create a cluster.
	s.ClusterState = embed.ClusterStateFlagExisting
	s.MaxLearners = 8 // so that an abandoned join does not block the next one

	// With the default of 1 s, the election after the loss of the raft leader's machine would outlast the standbys' own
	// detection of that loss, and delay the failover. This still allows round trips of 70 ms.
	s.ElectionMs = 700
	// Heartbeats are most of an idle member's work. This is the longest interval that etcd accepts.
	s.TickMs = s.ElectionMs / 5

	// etcd reads the certificate and the key for each handshake.
	s.ClientTLSInfo = transport.TLSInfo{CertFile: c.Cert, KeyFile: c.Key, TrustedCAFile: c.CACert, ClientCertAuth: true}
	s.PeerTLSInfo = s.ClientTLSInfo
	// A peer's source address need not be the one that it advertises, for example behind NAT.
	s.PeerTLSInfo.SkipClientSANVerify = true

	// The defaults are sized for Kubernetes.
	s.QuotaBackendBytes = quotaBytes
	s.SnapshotCount = 1000
	s.SnapshotCatchUpEntries = 500
	s.MaxSnapFiles = 2
	s.MaxWalFiles = 2
	// A write is durable once it is in the WAL. The default of 100 ms would also flush the database for each lease renewal.
	s.BackendBatchInterval = 10 * time.Second
	wal.SegmentSizeBytes = 4 << 20

	s.WarningApplyDuration = time.Second
	s.WarningUnaryRequestDuration = time.Second
	s.ZapLoggerBuilder = embed.NewZapLoggerBuilder(log.Named("etcd").WithOptions(zap.IncreaseLevel(zap.WarnLevel)))
	return s
}

func urls(address string) []url.URL { return []url.URL{{Scheme: "https", Host: address}} }
