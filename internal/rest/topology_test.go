package rest

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/wire/topology"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

func TestProxyDescriptionIsPrintable(t *testing.T) {
	longName := strings.Repeat("n", 63) // must still match the member of that name
	for given, want := range map[string]string{"a\u202e\u009b\r\n\x1b[2J\xff": "a?????[2J", "büro 1": "büro 1", longName: longName} {
		query := url.Values{topology.ParamID: {given}, topology.ParamName: {given}, topology.ParamPrimary: {given}}
		x := &exchange{req: httptest.NewRequestWithContext(t.Context(), http.MethodGet, topology.Path+"?"+query.Encode(), nil)}
		got := x.callingProxy()
		require.Equal(t, []string{want, want}, []string{got.Name, got.Primary})
		require.Regexp(t, "^[0-9a-f]{16}$", got.ID)
	}
}

// A pool can delay a switchover, so it needs the right to request one. The tests of package proxy cover proxy tokens.
func TestPoolNeedsWriteAccess(t *testing.T) {
	const path = topology.Path + "?pool=true"
	for user, want := range map[string]int{"unknown": 401, "monitor": 403, "ops": 200} {
		code, _, _ := call(primaryNode(), roles(), "GET", path, "", user, user+"-secret")
		require.Equal(t, want, code, user)
	}
	for want, options := range map[int]Options{401: roles(), 403: {ClientCert: true}, 200: {}} {
		code, _, _ := call(primaryNode(), options, "GET", path, "")
		require.Equal(t, want, code, "without credentials")
	}
}

func TestStandbyReportsThatItIsImpaired(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Report)
		want   bool
	}{
		"brief stall": {func(r *Report) { r.ReplayStall = time.Second }, false},
		"stalled":     {func(r *Report) { r.ReplayStall = maxReplayStall }, true},
		"full":        {func(r *Report) { r.Server.NearlyFull = true }, true},
		"delayed":     {func(r *Report) { r.Server.ApplyDelay = time.Hour }, true},
		"blocked":     {func(r *Report) { r.ProblemDetails = []problem.Problem{{Code: problemcode.NewSessionsBlocked}} }, true},
	} {
		r := &Report{Name: "pg2", State: cluster.StateRunning, Role: cluster.RoleReplica,
			Server: postgres.Status{Responding: true, Role: postgres.RoleReplica, Streaming: true}}
		c.change(r)
		self := newTopologySnapshot(r, time.Now()).Self
		require.Equal(t, topology.RoleStandby, self.Role, name)
		require.Equal(t, c.want, self.Impaired, name)
	}
}

func TestStoppingLeaderIsPrimaryWhileProxiesPrepare(t *testing.T) {
	r := primaryNode().Report()
	r.State = cluster.StateStopping
	require.Equal(t, topology.RoleNone, ownTopologyRole(r, time.Now()))
	r.Preparation.ID = 1
	require.Equal(t, topology.RolePrimary, ownTopologyRole(r, time.Now()))
}
