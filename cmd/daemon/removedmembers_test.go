package daemon

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/wire/promise"
)

// A slow etcd must not delay the leader's read lease. No other request may skip the lookup.
//
//make:ci
func TestOnlyPromiseSkipsRevocationLookup(t *testing.T) {
	member := &x509.Certificate{Subject: pkix.Name{CommonName: pki.MemberCommonName, OrganizationalUnit: []string{"pg2"}}}
	looksUp := func(method, path string) (wasCalled bool) {
		request := httptest.NewRequest(method, path, nil)
		request.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{member}}}
		isRevoked := func(pki.Identity) bool { wasCalled = true; return false }
		refuseRemovedMembers(embedded.Config{}, isRevoked, http.NotFoundHandler()).ServeHTTP(httptest.NewRecorder(), request)
		return wasCalled
	}
	require.False(t, looksUp(http.MethodPost, promise.Path))
	require.True(t, looksUp(http.MethodGet, promise.Path))
	require.True(t, looksUp(http.MethodPost, promise.Path+"/../restart"))
	require.True(t, looksUp(http.MethodPost, "/restart"))
}
