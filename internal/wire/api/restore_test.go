package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/backup"
)

// A member would take an unresolved target for the end of the archive.
func TestRestoreInPlaceRefusesUnresolvedTargets(t *testing.T) {
	for _, target := range []backup.Target{{Ago: time.Minute}, {BeforeDrop: "orders"}, {Database: "shop"}} {
		require.ErrorIs(t, api.RestoreRequest{Target: target}.Validate(), api.ErrInvalid, "%+v", target)
	}
	require.NoError(t, api.RestoreRequest{Target: backup.Target{XID: 7}}.Validate())
}
