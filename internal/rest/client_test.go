package rest

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClientVerifiesCertificatesByDefault(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	connect := func(c *tls.Config) error {
		_, _, err := NewClient(ClientOptions{TLS: c}).Post(t.Context(), server.URL, nil)
		return err
	}
	var untrusted *tls.CertificateVerificationError
	require.ErrorAs(t, connect(nil), &untrusted)

	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	require.NoError(t, connect(&tls.Config{RootCAs: roots}))
	require.NoError(t, connect(&tls.Config{InsecureSkipVerify: true}))
}
