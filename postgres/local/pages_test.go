//go:build linux

package local

import (
	"bytes"
	"encoding/json"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgwal"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// evictingInsert fills more pages than shared_buffers holds, so that they reach the data files without a checkpoint.
const evictingInsert = "CREATE TABLE public.big WITH (fillfactor = 10) AS SELECT repeat('x', 900) FROM generate_series(1, 3000)"

// snapshotWAL copies pg_wal, and returns a function that crashes the server and restores the copy.
func (r *rig) snapshotWAL() (rollBack func()) {
	saved := r.cfg.DataDir + ".wal"
	r.must(os.CopyFS(saved, os.DirFS(r.dir.Join("pg_wal"))))
	return func() {
		r.proc.Kill()
		r.must(os.RemoveAll(r.dir.Join("pg_wal")))
		r.must(os.Rename(saved, r.dir.Join("pg_wal")))
	}
}

// recordFlushPosition observes the server until its flush position is saved.
func (r *rig) recordFlushPosition() {
	r.until("the flush position is saved", func(s postgres.Status) bool {
		var saved wal.Position
		text, _ := r.dir.ReadMarker("wal-flushed.json")
		return json.Unmarshal([]byte(text), &saved) == nil && saved == s.Position()
	})
}

func (r *rig) requireStartRefused(role postgres.Role, up postgres.Upstream) {
	r.t.Helper()
	_, err := r.Configure(r.t.Context(), r.settings(), role, up)
	r.must(err)
	_, err = r.Command(r.t.Context(), role)
	require.ErrorIs(r.t, err, pgwal.ErrPagesAhead)
	var start *postgres.StartError
	require.ErrorAs(r.t, err, &start)
	require.True(r.t, start.Damaged)
}

// TestPagesAheadOfWAL rolls back only the WAL of a primary, to a position that no standby has reached. The server is
// neither started nor rewound.
//
//make:ci
func TestPagesAheadOfWAL(t *testing.T) {
	a := newRig(t, postgrestest.NewestVersion(), nil).primary()
	b := newRig(t, postgrestest.NewestVersion(), nil).follow(a)
	b.must(b.Promote(t.Context(), "", 0))
	a.sql("CREATE TABLE public.diverged ()")
	rollBack := a.snapshotWAL()
	a.sql(evictingInsert)
	a.recordFlushPosition()
	rollBack()

	a.requireStartRefused(postgres.RolePrimary, postgres.Upstream{})
	a.requireStartRefused(postgres.RoleReplica, postgres.Upstream{})
	err := a.Rewind(t.Context(), b.source(), nil)
	require.ErrorIs(t, err, pgwal.ErrPagesAhead)
	require.ErrorIs(t, err, postgres.ErrRewindImpossible)
}

// TestLeaderRevealsLostWAL rolls back the WAL of a primary whose recorded flush position is lost.
func TestLeaderRevealsLostWAL(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	rollBack := a.snapshotWAL()
	sent := a.flushed("CREATE TABLE public.sent ()")
	b.until("the standby has the table", func(s postgres.Status) bool { return s.Replayed >= sent })
	b.must(b.Promote(t.Context(), "", 0))
	a.sql(evictingInsert)
	rollBack()
	a.wal.AwaitFlushPositionSaved()
	a.must(a.dir.RemoveMarker("wal-flushed.json"))

	a.requireStartRefused(postgres.RoleReplica, postgres.Upstream{Name: "b", Host: "127.0.0.1", Port: b.port})
	a.requireStartRefused(postgres.RoleReplica, postgres.Upstream{})
}

// TestPagesAreScannedOnlyAfterLossOfWAL plants a page that any scan would find.
func TestPagesAreScannedOnlyAfterLossOfWAL(t *testing.T) {
	for name, c := range map[string]struct {
		last     string
		losesWAL bool
	}{
		"crash":                {"CREATE TABLE public.t ()", false},
		"crash after a switch": {"SELECT pg_switch_wal()", false},
		"one commit lost":      {emitMessageSQL, true},
	} {
		t.Run(name, func(t *testing.T) {
			a := newRig(t, "15", nil).primary()
			planted := a.dir.Join("base/1/99999")
			a.must(os.WriteFile(planted, bytes.Repeat([]byte{0x7f}, 8192), 0o600))
			rollBack := a.snapshotWAL()
			a.sql(c.last)
			a.recordFlushPosition()
			if c.losesWAL {
				rollBack()
				a.requireStartRefused(postgres.RoleReplica, postgres.Upstream{})
				// The pages of an unlogged relation can have any LSN.
				a.must(os.WriteFile(planted+"_init", nil, 0o600))
			} else {
				a.proc.Stop(syscall.SIGQUIT)
			}
			_, err := a.Command(t.Context(), postgres.RoleReplica)
			require.NoError(t, err)
		})
	}
}
