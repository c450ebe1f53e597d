package settings

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

func TestOnlyOwnArchiveCommandIsFiltered(t *testing.T) {
	m := &Manager{dir: &datadir.Dir{Path: t.TempDir()}}
	f := postgresqlConfInputs{include: m.dir.Join("base.conf"), parameters: map[string]string{}, recovery: map[string]string{}}
	require.NoError(t, os.WriteFile(f.include, []byte("archive_command = 'push'\nrestore_command = 'get'\n"), 0o600))
	require.NoError(t, m.installHistoryAndArchiveFilter(&configureCall{}, f))
	require.Empty(t, f.parameters)
	f.parameters["archive_command"] = "own"
	require.NoError(t, m.installHistoryAndArchiveFilter(&configureCall{}, f))
	require.Equal(t, archivefilter.WrapArchiveCommand("own"), f.parameters["archive_command"])
}
