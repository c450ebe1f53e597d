package rest

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A client can fetch all events of a member, or those from a given time.
func TestEvents(t *testing.T) {
	server := httptest.NewServer(Handler(primaryNode()))
	defer server.Close()
	client := NewClient(ClientOptions{})
	lines, err := client.Events(t.Context(), server.URL+"/patroni", time.Time{}, 0)
	require.NoError(t, err)
	require.Equal(t, primaryNode().Events(time.Time{}, 0), lines)
	all := lines.Parse()
	require.Len(t, all, 2)
	zone := time.FixedZone("+02", 7200) // a plus sign in a query is a space
	some, err := client.Events(t.Context(), server.URL+"/patroni", all[1].At.In(zone), 0)
	require.NoError(t, err)
	require.Equal(t, all[1:], some.Parse())
	last, err := client.Events(t.Context(), server.URL+"/patroni", time.Time{}, 1)
	require.NoError(t, err)
	require.Equal(t, some, last)
	none, err := client.Events(t.Context(), server.URL+"/patroni", all[1].At.Add(1), 1)
	require.NoError(t, err)
	require.Empty(t, none)
	for _, query := range []string{"since=yesterday", "newest=0", "newest=all"} {
		code, _, _ := call(primaryNode(), Options{}, "GET", "/events?"+query, "")
		require.Equal(t, 400, code, query)
	}
	_, err = client.Events(t.Context(), server.URL+"/a%zz", time.Time{}, 0)
	require.Error(t, err)
}

// A Patroni member treats the path as a health check and responds with its status.
func TestNoEvents(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"state": "running", "role": "replica"}`))
	}))
	defer server.Close()
	_, err := NewClient(ClientOptions{}).Events(t.Context(), server.URL+"/patroni", time.Time{}, 0)
	require.ErrorContains(t, err, "unexpected response to events request")
}
