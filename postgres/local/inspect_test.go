//go:build linux

package local

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres"
)

// TestInspect checks the inspection of a server whose archive_command fails for a while.
func TestInspect(t *testing.T) {
	gate := filepath.Join(t.TempDir(), "open")
	r := newRig(t, "15", nil)
	r.must(r.Initdb(t.Context(), nil))
	settings := r.settings()
	settings.Parameters["archive_mode"] = "on"
	settings.Parameters["archive_command"] = "test -f " + gate
	r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	inspect := func() feature.Inspection {
		inspection, err := r.Inspect(t.Context())
		r.must(err)
		return inspection
	}
	switchWAL := func() {
		r.sql("SELECT pg_logical_emit_message(false, 'test', 'test')")
		r.sql("SELECT pg_switch_wal()")
	}

	first := inspect()
	require.Equal(t, "1.0", first.Extensions["plpgsql"])
	require.Equal(t, r.sql("SELECT collversion FROM pg_collation WHERE collname = 'und-x-icu'"), first.Collations["icu"])
	require.Equal(t, r.sql("SELECT max(collversion) FROM pg_collation WHERE collprovider = 'c'"), first.Collations["libc"])

	switchWAL()
	r.eventually("the failure is visible", func() bool {
		archiver := inspect().Archiver
		return archiver.FailedFile != "" && archiver.Pending > 0 && !archiver.PendingSince.IsZero()
	})
	r.must(os.WriteFile(gate, nil, 0o600))
	switchWAL()
	r.eventually("the failure clears", func() bool {
		archiver := *inspect().Archiver
		return archiver.Archived > 0 && archiver == feature.ArchiverStatus{Archived: archiver.Archived}
	})
}
