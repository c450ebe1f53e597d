package agent

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestSlowMemberIsNotABrokenLink(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	probe := func() feature.ProbeResult {
		return linkResult(api.ProbeAPI, "b", dialAfterTimeout(t.Context(), "http://"+listener.Addr().String(), context.DeadlineExceeded), "")
	}
	slow := probe()
	require.Equal(t, feature.ProbeUnknown, slow.Outcome)
	require.Equal(t, []string{"b"}, api.Probes{Results: []feature.ProbeResult{slow}}.UnreachableMembers(), "an election would time out too")

	require.NoError(t, listener.Close())
	require.Equal(t, feature.ProbeFailed, probe().Outcome)
}
