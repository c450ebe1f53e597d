package rest

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
)

func (n *fakeNode) AppendWAL(_ context.Context, q api.WALTransfer) error {
	if q.Leader != "a" {
		return errors.New("not the leader")
	}
	return nil
}

func TestPostWAL(t *testing.T) {
	post := func(o Options, leader string, size int) int {
		body, err := json.Marshal(api.WALTransfer{Leader: leader, Data: make([]byte, size)})
		require.NoError(t, err)
		code, _, _ := call(primaryNode(), o, "POST", api.WALPath, string(body))
		return code
	}
	const overlap = 8192
	require.Equal(t, 200, post(Options{}, "a", wal.MaxTransfer+overlap))
	require.Equal(t, 503, post(Options{}, "x", 1))
	require.Equal(t, 403, post(Options{AllowMembers: true}, "a", 1), "the client is not a member")
	// WAL can change any data, which the operator role must not.
	require.Equal(t, RoleAdmin, buildRoutes()["POST"][firstSegment(api.WALPath)].Role)
}
