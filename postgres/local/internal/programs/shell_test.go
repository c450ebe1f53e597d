package programs

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunShellHasServerEnvironment(t *testing.T) {
	t.Setenv("PGBACKREST_STANZA", "main")
	t.Setenv("PGREGENT_SECRET", "x")
	command := `test "$PGBACKREST_STANZA,$PGDATA,$PGREGENT_SECRET" = main,/,`
	require.NoError(t, New(slog.Default()).RunShell(t.Context(), "/", command))
}
