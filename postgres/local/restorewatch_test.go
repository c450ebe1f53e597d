//go:build linux

package local

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// newStandbyOfSlowArchive returns a standby without an upstream, whose restore_command is running delay. Only the
// archive and the primary have the table t.
func newStandbyOfSlowArchive(t *testing.T, delay string) (standby, primary *rig) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	s := b.settings()
	b.proc.Stop(syscall.SIGINT)
	b.start(postgres.RoleReplica, s, postgres.Upstream{})

	a.sql("CREATE TABLE public.t ()")
	segment := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
	archive := t.TempDir()
	content, err := os.ReadFile(a.dir.WALFile(segment))
	a.must(err)
	a.must(os.WriteFile(filepath.Join(archive, segment), content, 0o600))

	s.RecoveryConf = map[string]string{"restore_command": "test -e " + archive + "/%f && " + delay + " && cp " + archive + "/%f %p"}
	_, err = b.Configure(t.Context(), s, postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	b.eventually("restore_command runs", func() bool { return fsutil.Exists(b.dir.Join("requested")) })
	return b, a
}

// TestStopReceivingDuringRestore checks that a slow archive does not keep a standby out of a quorum (rule R15), and that the
// promotion still replays its WAL.
//
//make:ci
func TestStopReceivingDuringRestore(t *testing.T) {
	b, _ := newStandbyOfSlowArchive(t, "touch requested && { test -e repaired || sleep 600; }")
	b.eventually("the standby stops receiving", func() bool { return b.StopReceiving(t.Context()) == nil })
	b.must(os.WriteFile(b.dir.Join("repaired"), nil, 0o600))
	b.eventually("the last hung command has ended", func() bool { return b.StopReceiving(t.Context()) == nil })
	b.must(b.Promote(t.Context(), "test", 0))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM public.t"))
}

// TestNewUpstreamIsAskedBeforeArchive checks that an archive that hangs does not delay streaming from a new leader, on which its
// commits wait.
//
//make:ci
func TestNewUpstreamIsAskedBeforeArchive(t *testing.T) {
	b, a := newStandbyOfSlowArchive(t, "touch requested && sleep 600")
	_, err := b.Configure(t.Context(), b.conf.LastApplied().Settings(), postgres.RoleReplica, a.asUpstream())
	b.must(err)
	b.eventually("the standby streams", func() bool { return b.sql("SELECT to_regclass('public.t') IS NOT NULL") == "t" })
}

// TestSlowArchive checks that a standby gets its WAL from an archive whose every response looks like a hang at first.
func TestSlowArchive(t *testing.T) {
	b, _ := newStandbyOfSlowArchive(t, "touch requested && sleep 8")
	b.eventually("the archived WAL is replayed", func() bool {
		b.Observe(t.Context())
		return b.sql("SELECT to_regclass('public.t') IS NOT NULL") == "t"
	})
}

// TestPromotionWithShortSegmentInArchive checks that a primary that fails in the middle of archive_command does not prevent
// the promotion of a standby that has the segment.
//
//make:ci
func TestPromotionWithShortSegmentInArchive(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	archive := t.TempDir()
	s := b.settings()
	s.RecoveryConf = map[string]string{"restore_command": "cp " + archive + "/%f %p"}
	_, err := b.Configure(t.Context(), s, postgres.RoleReplica, a.asUpstream())
	b.must(err)

	a.sql("CREATE TABLE public.t ()")
	segment := a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	b.eventually("the standby replays", func() bool { return b.sql("SELECT to_regclass('public.t') IS NOT NULL") == "t" })
	a.sql("SELECT pg_switch_wal()")
	a.proc.Kill()
	content, err := os.ReadFile(a.dir.WALFile(segment))
	a.must(err)
	a.must(os.WriteFile(filepath.Join(archive, segment), content[:1<<20], 0o600))

	b.must(b.Promote(t.Context(), "test", 0))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM public.t"))
}
