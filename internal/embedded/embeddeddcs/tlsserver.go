//go:build linux

package embeddeddcs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/security/join"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/sys/hostcache"
)

// tlsServer is a server of a member, and what a TLS handshake reveals about it.
type tlsServer struct {
	member  string
	service join.Service
	url     string

	certificate *x509.Certificate
	// clientCAs are the subjects of the CAs whose certificates the server accepts. It is empty if it asks for none.
	clientCAs [][]byte
}

func (t tlsServer) String() string { return fmt.Sprintf("the %s port of %s", t.service, t.member) }

func (t tlsServer) isCertifiedBy(ca *x509.Certificate) bool {
	return t.certificate.CheckSignatureFrom(ca) == nil
}

func (t tlsServer) acceptsClientCA(ca *x509.Certificate) bool {
	return len(t.clientCAs) == 0 || slices.ContainsFunc(t.clientCAs, func(s []byte) bool { return bytes.Equal(s, ca.RawSubject) })
}

// acceptsOnlyClientCA reports whether the server accepts ca and no other CA that pgregent has created. The operator may have
// configured others.
func (t tlsServer) acceptsOnlyClientCA(ca *x509.Certificate) bool {
	return t.acceptsClientCA(ca) && !slices.ContainsFunc(t.clientCAs, func(s []byte) bool {
		return bytes.Contains(s, []byte(pki.AuthorityCommonName)) && !bytes.Equal(s, ca.RawSubject)
	})
}

// inspectTLSServers returns the servers of all members, sorted by member. It fails unless every member of the embedded DCS
// is healthy, and every server has a certificate from a CA that this member trusts.
func (m *Member) inspectTLSServers(ctx context.Context, state ops.State) (servers []tlsServer, err error) {
	if m.etcd != nil {
		members, err := embedded.ListMembers(ctx, *m.etcd)
		if err != nil {
			return nil, err
		}
		for _, peer := range members {
			if !peer.Healthy {
				return nil, fmt.Errorf("%s is not healthy; start it or remove it (see pgregent member list)", peer.DisplayName())
			}
			servers = append(servers, tlsServer{member: peer.Name, service: join.EtcdClient, url: peer.ClientURLs[0]})
		}
	}
	for _, peer := range state.Members {
		servers = append(servers, tlsServer{member: peer.Name, service: join.RestAPI, url: peer.APIURL},
			tlsServer{member: peer.Name, service: join.PostgreSQL, url: peer.ConnURL})
	}
	for _, peer := range state.KnownMembers(state.Config.FailsafeMode) {
		if !slices.ContainsFunc(servers, func(t tlsServer) bool { return t.member == peer.Name }) {
			return nil, fmt.Errorf("%s is not running; start it or remove it", peer.Name)
		}
	}
	cas, err := m.pkiDir().LoadCACertificates()
	if err != nil {
		return nil, err
	}
	for i := range servers {
		err := servers[i].inspectByHandshake(ctx, pki.NewCertPool(cas...))
		// A stopped PostgreSQL reads the files when it starts.
		if stopped := servers[i].service == join.PostgreSQL && errors.Is(err, syscall.ECONNREFUSED); err != nil && !stopped {
			return nil, fmt.Errorf("TLS handshake with %v: %w", servers[i], err)
		}
	}
	servers = slices.DeleteFunc(servers, func(t tlsServer) bool { return t.certificate == nil })
	slices.SortStableFunc(servers, func(a, b tlsServer) int { return strings.Compare(a.member, b.member) })
	return servers, nil
}

// inspectTLSServersWithRetry reads the DCS and calls inspectTLSServers, for long enough to outlast an election in the
// embedded DCS.
func (m *Member) inspectTLSServersWithRetry(ctx context.Context) (servers []tlsServer, err error) {
	c, err := m.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer c.close()
	err = ops.Retry(ctx, ops.SystemHost{}, ops.DCSTimeout, func() (err error) {
		servers, err = m.inspectTLSServers(ctx, c.state)
		return err
	})
	return servers, withErrorClass(admin.ErrUnavailable, err)
}

// sslRequest is the message with which a client asks PostgreSQL to start TLS.
const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"

// inspectByHandshake sets the server's certificate and clientCAs. It presents no certificate; in TLS 1.3, the client's
// handshake completes before the server can reject that.
func (t *tlsServer) inspectByHandshake(ctx context.Context, roots *x509.CertPool) error {
	u, err := url.Parse(t.url)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	conn, err := (&hostcache.Dialer{}).DialContext(ctx, "tcp", u.Host)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	if t.service == join.PostgreSQL {
		_, _ = io.WriteString(conn, sslRequest)
		_, _ = conn.Read(make([]byte, 1)) // after an error or a refusal, the handshake fails
	}
	client := tls.Client(conn, &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: u.Hostname(),
		GetClientCertificate: func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
			t.clientCAs = request.AcceptableCAs
			return &tls.Certificate{}, nil
		}})
	if err := client.HandshakeContext(ctx); err != nil {
		return err
	}
	t.certificate = client.ConnectionState().PeerCertificates[0]
	return nil
}
