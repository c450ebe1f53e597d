package rest

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/wire/api"
)

var testCatalogs = strings.Repeat("catalogs", 100_000)

func (n *fakeNode) OpenUpgradeStream(_ context.Context, id string) (io.ReadCloser, error) {
	switch id {
	case "complete":
		return io.NopCloser(strings.NewReader(testCatalogs)), nil
	case "unreadable":
		return io.NopCloser(io.MultiReader(strings.NewReader(testCatalogs), iotest.ErrReader(errors.New("I/O error")))), nil
	}
	return nil, fs.ErrNotExist
}

func (n *fakeNode) TrustOwners(cluster.Upgrade, []string) error { return nil }

// upgradeServer serves a node with the users admin and operator, and returns a client for each user.
func upgradeServer(t *testing.T) (node *fakeNode, url string, as func(user string) *Client) {
	node = &fakeNode{cluster: cluster.Cluster{Leader: cluster.Leader{Name: "a"}, Initialize: cluster.Initialize{SystemID: "7711086890896456014"},
		Members: []cluster.Member{{Name: "a", Role: cluster.RolePrimary, State: cluster.StateRunning, Pgregent: "0.1"}}}}
	server := httptest.NewServer(NewHandler(node, Options{Username: "admin", Password: "secret",
		Credentials: []Credential{{Name: "operator", Password: "secret", Role: RoleOperator}}}))
	t.Cleanup(server.Close)
	return node, server.URL, func(user string) *Client { return NewClient(ClientOptions{Username: user, Password: "secret"}) }
}

func TestUpgradeStream(t *testing.T) {
	_, url, as := upgradeServer(t)
	fetch := func(user, id string) (string, error) {
		stream, err := as(user).OpenUpgradeStream(t.Context(), url+"/patroni", id)
		if err != nil {
			return "", err
		}
		defer func() { _ = stream.Close() }()
		b, err := io.ReadAll(stream)
		return string(b), err
	}
	got, err := fetch("admin", "complete")
	require.NoError(t, err)
	require.True(t, got == testCatalogs)

	_, err = fetch("admin", "unreadable")
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	_, err = fetch("admin", "other")
	require.ErrorContains(t, err, "unexpected response: 404")
	_, err = fetch("operator", "complete")
	require.ErrorContains(t, err, "unexpected response: 403")
	_, err = fetch("", "complete")
	require.ErrorContains(t, err, "unexpected response: 401")

	code, _, _ := call(primaryNode(), Options{}, "POST", api.UpgradeStreamPath, `{"id": "complete"}`)
	require.Equal(t, http.StatusForbidden, code, "without authentication, the client must be a member")
}

func TestUpgradeRequests(t *testing.T) {
	node, url, as := upgradeServer(t)
	for _, c := range []struct {
		user, method, body string
		code               int
	}{
		{"admin", "GET", ``, http.StatusNotFound},
		{"operator", "DELETE", ``, http.StatusPreconditionFailed},
		{"admin", "POST", `{"to": 18, "dry_run": true}`, http.StatusAccepted},
		{"admin", "POST", `{"to": 18}`, http.StatusPreconditionFailed},
		{"operator", "DELETE", ``, http.StatusAccepted},
		{"operator", "POST", `{"to": 18}`, http.StatusForbidden},
		{"admin", "POST", `{"to": 18, "dryrun": true}`, http.StatusBadRequest},
		{"admin", "POST", `{"to": 180004}`, http.StatusBadRequest},
		{"admin", "POST", `{"to": 18, "bin_dir": "bin"}`, http.StatusBadRequest},
		{"admin", "POST", `{"to": 18, "cleanup": true}`, http.StatusBadRequest},
		{"admin", "POST", `{"cleanup": true, "dry_run": true}`, http.StatusBadRequest},
		{"admin", "POST", `{"cleanup": true, "trust_owners": ["app"]}`, http.StatusBadRequest},
		{"admin", "POST", `{}`, http.StatusBadRequest},
	} {
		r, err := as(c.user).Send(t.Context(), c.method, url+"/upgrade", []byte(c.body))
		require.NoError(t, err)
		require.Equal(t, c.code, r.Code, "%+v: %s", c, r.Text)
	}
	require.Len(t, node.operated, 2)
	require.Contains(t, string(node.upgrade), `"author":"admin from `)
	for user, seesAuthor := range map[string]bool{"admin": true, "operator": false} {
		r, err := as(user).Send(t.Context(), "GET", url+"/upgrade", nil)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, r.Code)
		require.Equal(t, seesAuthor, strings.Contains(r.Text, "admin from"), user)
	}
}
