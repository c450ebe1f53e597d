package rest

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// The leader lets backups expire if no member has a copy in progress, so a failure must not read as an empty list.
func TestClientCopies(t *testing.T) {
	fetch := func(code int, body string) (api.Copies, error) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			_, _ = io.WriteString(w, body)
		}))
		defer server.Close()
		return NewClient(ClientOptions{}).Copies(t.Context(), server.URL)
	}
	list, err := fetch(http.StatusOK, `{"copies":[{"id":"a","state":"restoring"}]}`)
	require.NoError(t, err)
	require.Equal(t, []api.Copy{{ID: "a", State: api.CopyRestoring}}, list.Copies)

	list, err = fetch(http.StatusNotImplemented, "this member cannot restore backups")
	require.NoError(t, err)
	require.Empty(t, list.Copies)

	_, err = fetch(http.StatusServiceUnavailable, "{}")
	require.Error(t, err)
}
