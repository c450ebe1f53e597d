package hostcache

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// dnsServer gives the same response for every name, after a delay. Without addresses, the name does not exist.
type dnsServer struct{ response atomic.Pointer[dnsResponse] }

type dnsResponse struct {
	delay     time.Duration
	addresses []string
}

func (s *dnsServer) respond(delay time.Duration, addresses ...string) {
	s.response.Store(&dnsResponse{delay, addresses})
}

func (s *dnsServer) lookup(_ context.Context, _, name string) ([]netip.Addr, error) {
	r := s.response.Load()
	<-time.After(r.delay)
	if r.addresses == nil {
		return nil, &net.DNSError{Name: name, IsNotFound: true}
	}
	return parse(r.addresses...), nil
}

func parse(texts ...string) (addresses []netip.Addr) {
	for _, text := range texts {
		addresses = append(addresses, netip.MustParseAddr(text))
	}
	return addresses
}

func TestLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hang = 10 * time.Second
		var dns dnsServer
		c := newCache(dns.lookup)
		requireLookup := func(situation string, wait time.Duration, want ...string) {
			t.Helper()
			started := time.Now()
			got, err := c.lookup(t.Context(), "pg1")
			require.NoError(t, err, situation)
			require.Equal(t, parse(want...), got, situation)
			require.Equal(t, wait, time.Since(started), situation)
			<-time.After(2 * hang) // The query ends.
		}
		dns.respond(0)
		_, err := c.lookup(t.Context(), "pg1")
		require.ErrorAs(t, err, new(*net.DNSError))

		dns.respond(hang, "10.0.0.1")
		requireLookup("there is nothing to fall back to", hang, "10.0.0.1")
		dns.respond(0, "10.0.0.1")
		requireLookup("DNS is fast again", 0, "10.0.0.1")
		dns.respond(time.Millisecond, "10.0.0.2", "10.0.0.3")
		requireLookup("a changed answer", time.Millisecond, "10.0.0.2", "10.0.0.3")
		dns.respond(0, "10.0.0.3", "10.0.0.2")
		requireLookup("a rotated answer", 0, "10.0.0.2", "10.0.0.3")
		dns.respond(0)
		requireLookup("the zone is lost", 0, "10.0.0.2", "10.0.0.3")
		dns.respond(hang)
		requireLookup("DNS begins to hang", answerTimeout, "10.0.0.2", "10.0.0.3")
		dns.respond(hang, "10.0.0.4")
		requireLookup("DNS is known to be slow", 0, "10.0.0.2", "10.0.0.3")
		requireLookup("a slow answer serves the next caller", 0, "10.0.0.4")
	})
}

func TestSavedAddresses(t *testing.T) {
	file := filepath.Join(t.TempDir(), "addresses.json")
	var dns dnsServer
	agent := newCache(dns.lookup)
	require.NoError(t, agent.save(file))
	require.NoFileExists(t, file)
	dns.respond(0, "10.0.0.1", "fd00::1")
	_, err := agent.lookup(t.Context(), "PG1.test.")
	require.NoError(t, err)
	require.NoError(t, agent.save(file))

	dns.respond(0)
	lookUpInNewProcess := func() []netip.Addr {
		c := newCache(dns.lookup)
		c.load(file)
		addresses, _ := c.lookup(t.Context(), "pg1.test")
		return addresses
	}
	require.Equal(t, parse("10.0.0.1", "fd00::1"), lookUpInNewProcess())
	require.NoError(t, os.WriteFile(file, []byte("\x00\x00"), 0o600))
	require.Empty(t, lookUpInNewProcess())
}

// A remembered address must not make a server acceptable whose certificate lacks the name.
func TestDialTLSVerifiesTheName(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler()) // Its certificate is valid for example.com and 127.0.0.1.
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	config := server.Client().Transport.(*http.Transport).TLSClientConfig
	var dns dnsServer
	original := process
	process = newCache(dns.lookup)
	defer func() { process = original }()

	for _, addresses := range [][]string{{"::1", "127.0.0.1"}, nil} { // Nothing listens at the first address.
		dns.respond(0, addresses...)
		conn, err := new(Dialer).DialTLS(t.Context(), "example.com:"+port, config)
		require.NoError(t, err)
		require.NoError(t, conn.Close())
		_, err = new(Dialer).DialTLS(t.Context(), "other.test:"+port, config)
		require.ErrorAs(t, err, new(*tls.CertificateVerificationError))
	}
}
