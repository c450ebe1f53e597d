package agent

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/rest"
)

// An agent that is restarted with TLS finds its previous http URL in the DCS. It must recognize itself there.
func TestNameIsNotTakenAfterTurningOnTLS(t *testing.T) {
	n := bare(t, Config{})
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"state":"running","role":"primary","pgregent":{"instance":"` + n.deps.Instance + `"}}`))
	}))
	defer server.Close()
	n.peers.Peers = rest.NewClient(rest.ClientOptions{})
	c := cluster.Cluster{Members: []cluster.Member{{Name: n.cfg.Name, APIURL: strings.Replace(server.URL, "https", "http", 1)}}}
	n.cfg.APIURL = server.URL
	var err error
	n.host.Do(func() { err = n.peers.nameTaken(t.Context(), c) })
	require.NoError(t, err)
}
