//go:build linux

package local

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// TestArchiveOfALostPrimary checks that a new primary archives what the old one did not, even if archive_command
// rejects duplicates (hazard B12).
//
//make:ci
func TestArchiveOfALostPrimary(t *testing.T) {
	dir := t.TempDir()
	archive, gate := filepath.Join(dir, "archive"), filepath.Join(dir, "open")
	require.NoError(t, os.Mkdir(archive, 0o700))
	settings := func(r *rig) postgres.Settings {
		s := r.settings()
		s.Parameters["archive_mode"] = "on"
		s.Parameters["archive_command"] = "test -f " + gate + " && test ! -f " + archive + "/%f && cp %p " + archive +
			"/%f"
		return s
	}
	a := newRig(t, "15", nil)
	a.must(a.Initdb(t.Context(), nil))
	a.must(os.WriteFile(gate, nil, 0o600))
	a.start(postgres.RolePrimary, settings(a), postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b := newRig(t, "15", nil)
	b.must(b.Clone(t.Context(), a.source(), nil))
	cloned, _ := filepath.Glob(b.dir.WALFile("00000001*"))
	require.NotEmpty(t, cloned)
	for _, path := range cloned {
		require.FileExists(t, b.dir.Join("pg_wal", "archive_status", filepath.Base(path)+".done"),
			"the segment would be archived again after a promotion")
	}
	b.start(postgres.RoleReplica, settings(b), a.asUpstream())
	b.must(b.slotsAt(map[string]wal.LSN{"lost": 1}))
	segment := func() string { return a.sql("SELECT pg_walfile_name(pg_switch_wal())") }
	first := segment()
	a.eventually("the WAL is archived", func() bool {
		st := a.Observe(t.Context())
		return st.Archived > 0 && st.Archived == st.Current-st.Current%(16<<20) && fsutil.Exists(filepath.Join(archive, first))
	})
	signaledAt := a.Observe(t.Context()).Archived
	a.sql("CREATE TABLE public.t AS SELECT 1 AS i")
	twice := segment()
	a.eventually("the WAL is archived", func() bool { return a.Observe(t.Context()).Archived > signaledAt })
	a.must(os.Remove(gate))
	a.sql("CREATE TABLE public.u AS SELECT 1 AS i")
	waits := segment()
	a.sql("CREATE TABLE public.v AS SELECT 1 AS i")
	a.eventually("archiving fails", func() bool { return a.sql("SELECT failed_count > 0 FROM pg_stat_archiver") == "t" })
	require.Equal(t, waits, wal.Timeline(1).SegmentName(a.Observe(t.Context()).Archived, 16<<20))
	b.waitRows(a)
	a.proc.Kill()
	// The last segment that a standby received may lack a status file. The first checkpoint after promotion then
	// archives it again, which this archive rejects.
	status := b.dir.Join("pg_wal", "archive_status", twice)
	b.must(os.WriteFile(status+".ready", nil, 0o600))
	b.must(atomicfile.Remove(status + ".done"))

	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	b.eventually("the new timeline's history is known", func() bool { return b.Observe(t.Context()).History.Tip == 2 })
	history := b.Observe(t.Context()).History
	// A standby that passed a timeline switch through the archive keeps the incomplete segment of the old timeline.
	incomplete := wal.Timeline(1).SegmentName(history.Switches[0].LSN, 16<<20)
	b.must(os.WriteFile(b.dir.WALFile(incomplete), nil, 0o600))
	_, err := b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.FileExists(t, b.dir.Join("pg_wal", "archive_status", incomplete+".done"))
	b.must(os.Remove(b.dir.WALFile(incomplete)))
	require.ErrorContains(t, err, waits, "the archive is still unavailable")
	b.must(os.WriteFile(gate, nil, 0o600))
	var missing []string
	b.eventually("the archive accepts all files", func() bool {
		missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
		return err == nil
	})
	require.Empty(t, missing)
	require.FileExists(t, filepath.Join(archive, twice))
	require.FileExists(t, filepath.Join(archive, waits))

	own := b.sql("SELECT pg_walfile_name(pg_switch_wal())")
	b.eventually("the new leader's files are archived", func() bool { return fsutil.Exists(filepath.Join(archive, own)) })

	// A file is missing only if it is neither local nor retrievable from the archive.
	b.must(os.Remove(b.dir.WALFile(waits)))
	missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.NoError(t, err)
	require.Empty(t, missing, "the file was already archived")
	b.reconfigure(func(*Config) {}) // as after an agent restart
	_, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.Error(t, err, "a single failure may be a failed upload")
	b.eventually("a file that is rejected repeatedly is already archived", func() bool {
		missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
		return err == nil
	})
	require.Equal(t, []string{waits}, missing)
	s := settings(b)
	s.RecoveryConf = map[string]string{"restore_command": "cp " + archive + "/%f %p"}
	_, err = b.Configure(t.Context(), s, postgres.RolePrimary, postgres.Upstream{})
	require.NoError(t, err)
	missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.NoError(t, err)
	require.Empty(t, missing)

	// A new base backup makes the gap harmless, but a new replica does not.
	b.must(os.Remove(filepath.Join(archive, waits)))
	b.must(newRig(t, "15", nil).Clone(t.Context(), b.source(), nil))
	missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.NoError(t, err)
	require.Equal(t, []string{waits}, missing)
	b.sql("DO $$BEGIN PERFORM pg_backup_start('pg_basebackup base backup', true); PERFORM pg_backup_stop(); END$$")
	missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.NoError(t, err)
	require.Equal(t, []string{waits}, missing, "Patroni clones with this label")
	b.sql("DO $$BEGIN PERFORM pg_backup_start('backup nightly', true); PERFORM pg_backup_stop(); END$$")
	b.must(b.Checkpoint(t.Context()))
	missing, err = b.ArchiveInheritedWAL(t.Context(), signaledAt, history)
	require.NoError(t, err)
	require.Empty(t, missing)
	b.proc.Stop(syscall.SIGINT)
}

// TestTwoPromotionsFromOneSegment checks that archiving continues although the archive rejects the second partial segment of
// the same name (hazard B12). The command is in a file that pgregent does not manage.
func TestTwoPromotionsFromOneSegment(t *testing.T) {
	archive := t.TempDir()
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil)
	b.must(b.Clone(t.Context(), a.source(), nil))
	s := b.settings()
	s.Parameters["archive_mode"] = "on"
	command := "archive_command = 'test ! -f " + archive + "/%f && cp %p " + archive + "/%f'\n"
	b.must(os.WriteFile(b.dir.BaseConfigFile(), []byte(command), 0o600))
	b.start(postgres.RoleReplica, s, a.asUpstream())
	a.sql("CREATE TABLE public.u ()")
	b.waitRows(a)
	partial := filepath.Join(archive, a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")+".partial")
	b.must(os.WriteFile(partial, []byte("of an earlier promotion"), 0o600))

	b.must(b.Promote(t.Context(), "", 0))
	b.eventually("the partial segment is skipped", func() bool {
		b.Observe(t.Context())
		return fsutil.Exists(b.dir.Join("pg_wal", "archive_status", filepath.Base(partial)+".done"))
	})
	require.Equal(t, filepath.Base(partial), b.sql("SELECT last_failed_wal FROM pg_stat_archiver"))
	own := b.sql("SELECT pg_walfile_name(pg_switch_wal())")
	b.eventually("the new timeline is archived", func() bool { return fsutil.Exists(filepath.Join(archive, own)) })
	b.checkFile(partial, "of an earlier promotion", 0o600)
}
