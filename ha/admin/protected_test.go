package admin_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/ha/rest"
)

func TestChangeProtectedConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{
			REST: rest.Options{Credentials: []rest.Credential{{Name: "ops", Password: "ops", Role: rest.RoleOperator}}},
			Configure: func(c *ha.Config) {
				if c.Name == "pg2" {
					c.Local.Parameters = map[string]string{"archive_command": "own"}
				}
			},
		})
		client := c.Admin()
		change := admin.ProtectedConfigChange{Replace: parameters(map[string]any{"archive_command": "push secret"})}
		plan, err := client.PlanProtectedConfigChange(t.Context(), change)
		require.NoError(t, err)
		require.Equal(t, []string{`postgresql.parameters.archive_command: (unset) -> "<redacted>"`}, plan.Diff)
		require.Len(t, plan.Warnings, 1)
		require.Contains(t, plan.Warnings[0], "pg2 overrides archive_command")
		require.NoError(t, client.ChangeProtectedConfig(t.Context(), change))
		require.ErrorIs(t, client.ChangeProtectedConfig(t.Context(), change), admin.ErrRejected, "the generation is outdated")

		c.Kill("pg1")
		c.WaitForLeader()
		have, err := client.ProtectedConfig(t.Context())
		require.NoError(t, err)
		require.Equal(t, admin.ProtectedConfig{Values: change.Replace, Generation: 1}, have)

		for _, invalid := range []map[string]any{
			{"ttl": 30},
			{"certificate_names": "db.example"}, // These members do not issue their certificates.
			{"postgresql": map[string]any{"pre_promote": "true"}},
			{"postgresql": map[string]any{"pg_hba": []string{}}},
			{"postgresql": map[string]any{"pg_hba": []string{"host all all"}}},
			parameters(map[string]any{"max_connections": 200}),
		} {
			err := client.ChangeProtectedConfig(t.Context(), admin.ProtectedConfigChange{Replace: invalid, Generation: 1})
			require.ErrorIs(t, err, admin.ErrInvalid, "%v", invalid)
		}

		config := c.AdminConfig()
		config.Username, config.Password = "ops", "ops"
		operator, err := admin.New(config)
		require.NoError(t, err)
		defer func() { _ = operator.Close() }()
		_, err = operator.ProtectedConfig(t.Context())
		require.ErrorIs(t, err, admin.ErrUnauthorized)
	})
}
