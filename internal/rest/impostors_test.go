package rest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/security/certrules"
	"github.com/pgregent/pgregent/internal/security/pki"
	"github.com/pgregent/pgregent/internal/service/protected"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestClientSendsNoSecretsToForgedHTTPAddress(t *testing.T) {
	var received atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { received.Add(1) }))
	defer server.Close()
	client := NewClient(ClientOptions{RequireTLS: true})
	// A trailing question mark must not turn the path into a query.
	base, err := api.EndpointURL(server.URL+"/patroni?", "")
	require.NoError(t, err)
	for path, method := range map[string]string{api.BackupsPath: "POST", api.RepositoryProbePath: "POST",
		api.RestoreTestPath: "POST", api.DumpPath: "POST", protected.Path: "PUT", api.CopiesPath: "GET"} {
		_, err := client.Send(t.Context(), method, base+path, []byte("secret"))
		require.ErrorIs(t, err, errNoTLS, path)
	}
	require.Zero(t, received.Load())

	// Members must still see each other while TLS is being turned on.
	for path, method := range map[string]string{"/patroni": "GET", "/failsafe": "POST", api.BackupsPath: "GET"} {
		_, err := client.Send(t.Context(), method, server.URL+path, nil)
		require.NoError(t, err, path)
	}
}

func TestClientRefusesWitness(t *testing.T) {
	secrets, err := pki.NewSecrets("demo")
	require.NoError(t, err)
	ca, err := secrets.Authority()
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate())
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)

	connectTo := func(id pki.Identity) error {
		text, err := ca.Issue(id, key.Public(), time.Hour)
		require.NoError(t, err)
		block, _ := pem.Decode(text)
		server := httptest.NewUnstartedServer(http.NotFoundHandler())
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{block.Bytes}, PrivateKey: key}}}
		server.StartTLS()
		defer server.Close()
		_, _, err = NewClient(ClientOptions{TLS: &tls.Config{RootCAs: roots}}).Post(t.Context(), server.URL, nil)
		return err
	}
	require.NoError(t, connectTo(pki.Identity{Name: "pg1"}))
	require.ErrorIs(t, connectTo(pki.Identity{Name: "w", Witness: true, Hosts: []string{"127.0.0.1"}}), certrules.ErrWitnessCertificate)
}
