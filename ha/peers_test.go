package ha

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/rest"
)

func TestDefaultPeersVerifyCertificates(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	_, err := Config{}.agentConfig().Peers.Status(t.Context(), server.URL)
	var untrusted *tls.CertificateVerificationError
	require.ErrorAs(t, err, &untrusted)
}

func TestReloadRotatesPeerCredentials(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if _, password, _ := req.BasicAuth(); "/"+password != req.URL.Path {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	withPassword := func(password string) *rest.ClientOptions {
		return &rest.ClientOptions{Username: "admin", Password: password}
	}
	var next *rest.ClientOptions
	var reloadErr error
	config := Config{Peers: *withPassword("first"), OnReload: func(context.Context) (ReloadResult, error) {
		return ReloadResult{Peers: next}, reloadErr
	}}.agentConfig()
	for _, step := range []struct {
		name string
		next *rest.ClientOptions
		err  error
		sent []string
	}{
		{"no options", nil, nil, []string{"first"}},
		{"failed reload", withPassword("second"), errors.New("invalid file"), []string{"first"}},
		{"new password", withPassword("second"), nil, []string{"first", "second"}},
		{"same password", withPassword("second"), nil, []string{"first", "second"}},
		{"another password", withPassword("third"), nil, []string{"second", "third"}},
	} {
		next, reloadErr = step.next, step.err
		_, err := config.OnReload(t.Context())
		require.Equal(t, step.err, err)
		var sent []string
		for _, password := range []string{"first", "second", "third"} {
			_, code, err := config.Peers.Post(t.Context(), server.URL+"/"+password, nil)
			require.NoError(t, err)
			if code == http.StatusOK {
				sent = append(sent, password)
			}
		}
		require.Equal(t, step.sent, sent, step.name)
	}
}
