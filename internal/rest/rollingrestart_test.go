package rest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestPostRollingRestart(t *testing.T) {
	for _, c := range []struct {
		body    string
		refusal *api.Refusal
		code    int
		did     string
	}{
		{``, nil, 202, "rolling restart pending=false degraded=false timeout=0s dry=false"},
		{`{"restart_pending":true,"allow_degraded":true,"timeout":"2min","dry_run":true}`, nil, 200,
			"rolling restart pending=true degraded=true timeout=2m0s dry=true"},
		{`{"role":"replica"}`, nil, 400, ""},
		{`{"dry_run":"perhaps"}`, nil, 400, ""},
		{`{"timeout":0}`, nil, 400, ""},
		{`{"schedule":"2020-01-01T00:00:00Z"}`, nil, 422, ""},
		{`{}`, &api.Refusal{Conflict: true}, 409, ""},
		{`{}`, &api.Refusal{}, 412, ""},
		{`{}`, &api.Refusal{Err: api.ErrUnavailable}, 503, ""},
	} {
		n := primaryNode()
		if c.refusal != nil {
			n.failWith = c.refusal
		}
		code, text, _ := call(n, Options{}, "POST", RollingRestartPath, c.body)
		require.Equal(t, c.code, code, "%s: %s", c.body, text)
		if c.did == "" {
			require.Zero(t, n.changes(), c.body)
		} else {
			require.Equal(t, []string{c.did}, n.operated)
		}
	}
}
