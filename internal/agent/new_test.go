package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/faultydcs"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres"
)

func complete() agent.Config {
	fake := fakepg.NewFake()
	fake.SetPaths(postgres.Paths{DataDir: "/srv/pg", StateDir: "/srv/pg.pgregent",
		ConnURL: "postgres://pg1:5432/postgres"})
	return agent.Config{Name: "a", Scope: "demo", Store: faultydcs.NewServer(dcs.ProcessClock()).Open("/service/demo"), Postgres: fake}
}

// New rejects an invalid Bootstrap and names the invalid keys.
func TestNewRefusesBootstrap(t *testing.T) {
	c := complete()
	c.Bootstrap = map[string]any{"ttl": "thirty", "loop_wait": 10 * time.Second, "retry_timeout": 3,
		"postgresql": map[string]any{"parameters": []any{"work_mem"}}, "citus": map[string]any{"group": 0}}
	_, err := agent.New(c)
	require.ErrorContains(t, err, `Config.Bootstrap: ttl is "thirty", expected a whole number of seconds`)
	require.ErrorContains(t, err, `Config.Bootstrap: loop_wait is 10s, expected a whole number of seconds`)
	require.ErrorContains(t, err, "Config.Bootstrap: postgresql.parameters is a list")
	require.ErrorContains(t, err, "Config.Bootstrap: citus")
	require.NotContains(t, err.Error(), "retry_timeout")
	c.AllowInvalidBootstrap = true
	_, err = agent.New(c)
	require.NoError(t, err)
}

// Bootstrap accepts any Go map and slice types.
func TestNewTakesGoTypes(t *testing.T) {
	c := complete()
	c.Bootstrap = map[string]any{"ttl": int64(20), "postgresql": map[string]any{
		"parameters": map[string]string{"work_mem": "8MB"}, "pg_hba": []string{"local all all trust"}},
		"ignore_slots": []map[string]string{{"name": "mine"}}, "slots": nil}
	_, err := agent.New(c)
	require.NoError(t, err)
}

// Requests that need a running node fail immediately before Run.
func TestRequestsBeforeRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, err := agent.New(complete())
		require.NoError(t, err)
		began := time.Now()
		require.False(t, node.CancelReinitialize())
		require.False(t, node.CancelRestart())
		require.ErrorContains(t, node.Reinitialize(api.ReinitializeRequest{}), "has not started")
		require.ErrorContains(t, node.ScheduleRestart(api.RestartRequest{At: began}), "has not started")
		require.Zero(t, time.Since(began))
	})
}
