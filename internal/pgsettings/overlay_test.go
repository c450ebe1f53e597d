package pgsettings

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/postgres"
)

func TestOverlayPrecedence(t *testing.T) {
	all := func(value string, names ...string) map[string]string {
		m := map[string]string{}
		for _, name := range names {
			m[name] = value
		}
		return m
	}
	dynamic := dynconfig.Dynamic{PostgreSQL: map[string]any{
		"parameters":         map[string]any{"a": "dynamic", "B": "dynamic", "restore_command": "dynamic"},
		"parameters_primary": map[string]any{"b": "dynamic", "C": "dynamic"},
		"pg_hba_primary":     []any{"dynamic"},
		"pg_ident":           []any{"dynamic"},
	}}
	shared := postgres.Settings{Parameters: all("protected", "b", "c", "d", "restore_command"), HBA: []string{"protected"}}
	derived := postgres.Settings{Parameters: all("derived", "c", "d")}
	overlay := Overlay{Generation: 1, Settings: Stack(shared, derived)}

	s := overlay.Merge(postgres.Settings{Parameters: all("local", "D")}, dynamic).ForRole("primary")
	require.Equal(t, map[string]string{"a": "dynamic", "b": "protected", "c": "derived", "d": "local"}, s.Parameters)
	require.Equal(t, all("protected", "restore_command"), s.RecoveryConf)
	require.Equal(t, []string{"protected"}, s.HBA)
	require.Equal(t, []string{"dynamic"}, s.Ident)

	s = overlay.Merge(postgres.Settings{Parameters: all("local", "restore_command"), HBA: []string{"local"}}, dynamic)
	require.Empty(t, s.RecoveryConf)
	require.Equal(t, []string{"local"}, s.ForRole("primary").HBA)

	require.Equal(t, Merge(postgres.Settings{}, dynamic.PostgreSQL), Overlay{Generation: 2}.Merge(postgres.Settings{}, dynamic))
}
