package agent_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/postgres"
)

func TestPlanChange(t *testing.T) {
	server := map[string]agent.Parameter{
		"max_connections":  {Setting: "100", Type: "integer", Context: "postmaster"},
		"shared_buffers":   {Setting: "16384", Unit: "8kB", Type: "integer", Context: "postmaster"},
		"work_mem":         {Setting: "4096", Unit: "kB", Type: "integer", Context: "user"},
		"fsync":            {Setting: "on", Type: "bool", Context: "sighup"},
		"log_connections":  {Setting: "off", Type: "bool", Context: "superuser-backend"},
		"wal_level":        {Setting: "replica", Type: "enum", Context: "postmaster"},
		"deadlock_timeout": {Setting: "1000", Unit: "ms", Type: "integer", Context: "superuser"},
		"random_page_cost": {Setting: "4", Type: "real", Context: "user"},
		"block_size":       {Setting: "8192", Type: "integer", Context: "internal"},
	}
	parameters := func(pairs ...any) map[string]any {
		p := map[string]any{}
		for i := 0; i < len(pairs); i += 2 {
			p[pairs[i].(string)] = pairs[i+1]
		}
		return map[string]any{"postgresql": map[string]any{"parameters": p}}
	}
	local := postgres.Settings{Parameters: map[string]string{"work_mem": "1MB", "max_connections": "7"}}
	for _, c := range []struct {
		name     string
		local    postgres.Settings
		old, new map[string]any
		role     string
		server   map[string]agent.Parameter
		want     map[string]agent.Effect
	}{
		{"nothing", local, parameters("fsync", true), parameters("fsync", true), "primary", server,
			map[string]agent.Effect{}},
		{"on the command line", local, parameters(), parameters("max_connections", 120), "primary", server,
			map[string]agent.Effect{"max_connections": agent.EffectRestart}},
		{"on the command line, not asked", local, parameters(), parameters("max_connections", 120), "primary", nil,
			map[string]agent.Effect{"max_connections": agent.EffectRestart}},
		{"not accepted", local, parameters(), parameters("max_connections", 10), "primary", server,
			map[string]agent.Effect{"max_connections": agent.EffectNone}},
		{"its default", local, parameters("max_connections", 100), parameters(), "primary", server,
			map[string]agent.Effect{"max_connections": agent.EffectNone}},
		{"back to its default", local, parameters("max_connections", 200), parameters(), "primary",
			map[string]agent.Parameter{"max_connections": {Setting: "200", Type: "integer", Context: "postmaster"}},
			map[string]agent.Effect{"max_connections": agent.EffectRestart}},
		{"another way to write it", local, parameters("shared_buffers", "128MB"),
			parameters("shared_buffers", "131072kB"), "primary", server,
			map[string]agent.Effect{"shared_buffers": agent.EffectNone}},
		{"held", local, parameters(), parameters("wal_sender_shutdown_timeout", "5s", "Restart_After_Crash", true),
			"primary", server,
			map[string]agent.Effect{"wal_sender_shutdown_timeout": agent.EffectNone, "restart_after_crash": agent.EffectNone}},
		{"restart", local, parameters(), parameters("shared_buffers", "256MB"), "replica", server,
			map[string]agent.Effect{"shared_buffers": agent.EffectRestart}},
		{"the file wins", local, parameters("work_mem", "4MB"), parameters("work_mem", "8MB"), "primary", server,
			map[string]agent.Effect{"work_mem": agent.EffectNone}},
		{"reload", postgres.Settings{}, parameters("work_mem", "4MB"), parameters("work_mem", "8MB"), "primary", server,
			map[string]agent.Effect{"work_mem": agent.EffectReload}},
		{"removed", postgres.Settings{}, parameters("fsync", "off", "deadlock_timeout", "1s"),
			parameters("deadlock_timeout", "1000ms"), "primary", server,
			map[string]agent.Effect{"fsync": agent.EffectReload, "deadlock_timeout": agent.EffectNone}},
		{"types", postgres.Settings{}, parameters(),
			parameters("fsync", "yes", "random_page_cost", "4.0", "log_connections", true, "block_size", 4096,
				"my.setting", 1), "primary", server,
			map[string]agent.Effect{"fsync": agent.EffectNone, "random_page_cost": agent.EffectNone,
				"log_connections": agent.EffectReload, "block_size": agent.EffectNone, "my.setting": agent.EffectReload}},
		{"old name of a value", local, parameters(), parameters("wal_level", "hot_standby"), "primary", server,
			map[string]agent.Effect{"wal_level": agent.EffectNone}},
		{"the agent's own", local, map[string]any{"ttl": 30.0, "pause": true}, map[string]any{"ttl": 20.0}, "primary",
			server,
			map[string]agent.Effect{"ttl": agent.EffectLoop, "pause": agent.EffectLoop}},
		{"files", local, map[string]any{}, map[string]any{"postgresql": map[string]any{"pg_hba": []any{"local all all peer"}, "use_slots": false,
			"recovery_conf": map[string]any{"restore_command": "cp a b"}}}, "replica", server,
			map[string]agent.Effect{"postgresql.pg_hba": agent.EffectReload, "postgresql.use_slots": agent.EffectLoop,
				"postgresql.recovery_conf":    agent.EffectReload,
				"wal_retrieve_retry_interval": agent.EffectReload}},
		{"another role", local, map[string]any{},
			map[string]any{"postgresql": map[string]any{"parameters_replica": map[string]any{"fsync": "off"}}},
			"primary", server, map[string]agent.Effect{}},
		{"this role", local, map[string]any{}, map[string]any{"postgresql": map[string]any{"parameters_replica": map[string]any{"fsync": "off"}}}, "replica", server,
			map[string]agent.Effect{"fsync": agent.EffectReload}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := agent.PlanChange(c.local, c.old, c.new, c.role, c.server)
			got, reload, restart := map[string]agent.Effect{}, false, false
			for _, ch := range p.Changes {
				require.NotContains(t, got, ch.Name)
				got[ch.Name] = ch.Effect
				reload = reload || ch.Effect == agent.EffectReload || ch.Effect == agent.EffectRestart
				restart = restart || ch.Effect == agent.EffectRestart
			}
			require.Equal(t, c.want, got)
			require.Equal(t, [2]bool{reload, restart}, [2]bool{p.Reload, p.Restart})
		})
	}
	p := agent.PlanChange(local, nil, map[string]any{"citus": map[string]any{"group": 0}, "ttl": "x"}, "primary", nil)
	require.Len(t, p.Warnings, 1)
	require.Equal(t, []string{`ttl is "x", expected a whole number of seconds without a unit`}, p.Refused)
	require.Len(t, p.Changes, 1, "what is refused changes nothing")
}
