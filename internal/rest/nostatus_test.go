package rest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// TestNoStatus checks that a server that rejects the client yields ErrNoStatus, but a closed port does not.
func TestNoStatus(t *testing.T) {
	away := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no auth header received", http.StatusUnauthorized)
	})
	plain, secure, clientCertOnly := httptest.NewServer(away), httptest.NewUnstartedServer(away),
		httptest.NewUnstartedServer(away)
	clientCertOnly.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	for _, s := range []*httptest.Server{secure, clientCertOnly} {
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		s.StartTLS()
		defer s.Close()
	}
	strict := NewClient(ClientOptions{TLS: &tls.Config{RootCAs: x509.NewCertPool()}})
	for what, ask := range map[string]func(context.Context) (Status, error){
		"a wrong password": func(ctx context.Context) (Status, error) {
			return NewClient(ClientOptions{}).Status(ctx, plain.URL)
		},
		"unknown CA": func(ctx context.Context) (Status, error) { return strict.Status(ctx, secure.URL) },
		"no client certificate": func(ctx context.Context) (Status, error) {
			return NewClient(ClientOptions{Transport: clientCertOnly.Client().Transport}).Status(ctx, clientCertOnly.URL)
		},
		"TLS was switched off": func(ctx context.Context) (Status, error) {
			return strict.Status(ctx, strings.Replace(plain.URL, "http:", "https:", 1))
		},
	} {
		_, err := ask(t.Context())
		require.ErrorIs(t, err, api.ErrNoStatus, what)
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no backend", http.StatusBadGateway)
	}))
	defer proxy.Close()
	_, err := strict.Status(t.Context(), proxy.URL)
	require.Error(t, err)
	require.NotErrorIs(t, err, api.ErrNoStatus, "no agent is behind the proxy")
	plain.Close()
	_, err = strict.Status(t.Context(), plain.URL)
	require.Error(t, err)
	require.NotErrorIs(t, err, api.ErrNoStatus)
}
