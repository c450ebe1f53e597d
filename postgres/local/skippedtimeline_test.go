//go:build linux

package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Two standbys are promoted from the same point, to different timelines (hazard B10). An upstream without a history file
// leaves a standby to PostgreSQL's own checks, as if it had no agent or ran Patroni.
func TestPromotionSkipsTimeline(t *testing.T) {
	ctx, major := t.Context(), postgrestest.NewestVersion()
	a := newRig(t, major, nil).primary()
	follow := func() *rig { return newRig(t, major, nil).follow(a) }
	first, second, diverged := follow(), follow(), follow()
	point := func(r *rig, up postgres.Upstream) {
		_, err := r.Configure(ctx, r.settings(), postgres.RoleReplica, up)
		r.must(err)
	}
	awaitLog := func(r *rig, text string) {
		r.eventually(text, func() bool { return strings.Contains(r.proc.Log(), text) })
	}
	withHistory := func(leader *rig) postgres.Upstream {
		info, err := leader.Identify(ctx, leader.source())
		leader.must(err)
		up := leader.asUpstream()
		up.History = info.HistoryFile
		return up
	}
	a.proc.Stop(syscall.SIGINT)
	first.must(first.Promote(ctx, "first", 2))
	second.must(second.Promote(ctx, "second", 3))
	first.sql("CREATE TABLE public.t AS SELECT 'first' AS origin")
	second.sql("CREATE TABLE public.t AS SELECT 'second' AS origin, generate_series(1, 1000)")
	second.must(second.Checkpoint(ctx))
	history := second.Observe(ctx).History
	require.Equal(t, wal.Position{Timeline: 1, LSN: first.Observe(ctx).History.BranchPoint(2).LSN}, history.BranchPoint(3))
	require.Equal(t, "second", history.PromotionID(3))
	requireFollows := func(r *rig) {
		r.waitRows(second)
		require.Equal(t, "second", r.sql("SELECT min(origin) FROM public.t"))
	}

	point(diverged, first.asUpstream())
	diverged.waitRows(first)
	point(diverged, second.asUpstream())
	awaitLog(diverged, "new timeline 3 is not a child")
	require.Equal(t, "first", diverged.sql("SELECT min(origin) FROM public.t"))
	diverged.proc.Stop(syscall.SIGINT)
	diverged.must(diverged.Rewind(ctx, second.source(), nil))
	diverged.start(postgres.RoleReplica, diverged.settings(), second.asUpstream())
	requireFollows(diverged)

	// A standby that only knows of timeline 2 follows after a restart.
	aborted := withHistory(first)
	aborted.Host = ""
	a.start(postgres.RoleReplica, a.settings(), aborted)
	require.Equal(t, []wal.Timeline{2}, a.Observe(ctx).Control.LaterTimelines)
	point(a, withHistory(second))
	awaitLog(a, "new timeline 3 is not a child")
	a.proc.Stop(syscall.SIGINT)
	a.start(postgres.RoleReplica, a.settings(), withHistory(second))
	require.NotContains(t, a.Observe(ctx).Control.LaterTimelines, wal.Timeline(2))
	requireFollows(a)

	requireFollows(newRig(t, major, nil).follow(second))
}

// A restore to the latest timeline looks for history files in sequence, so the archive needs those of skipped timelines.
//
//make:ci
func TestRestoreAcrossSkippedTimelines(t *testing.T) {
	ctx := t.Context()
	a, repo := archived(t)
	a.proc.Stop(syscall.SIGINT)
	a.start(postgres.RoleReplica, repo.settings(a.settings()), postgres.Upstream{})
	a.promoteWithRetry(4)
	a.sql("INSERT INTO public.t SELECT 'after', 0")
	a.archives()
	st := a.Observe(ctx)
	require.EqualValues(t, 4, st.History.Tip)

	restored := newRig(t, "15", nil)
	method := postgres.Method{Name: "pgbackrest", Section: repo.section("no_leader", true)}
	restored.must(restored.Clone(ctx, postgres.Source{SystemID: st.Control.SystemID, Methods: []postgres.Method{method}}, nil))
	restored.start(postgres.RoleReplica, restored.settings(), postgres.Upstream{})
	restored.eventually("the restore reaches timeline 4", func() bool { return restored.sql("SELECT count(*) FROM public.t") == "20001" })
}

// The placeholders reach the archive before any file of the new timeline, without the agent's help. A file that the archive has
// under such a name is kept, and does not block archiving.
func TestSkippedTimelinesAreArchivedFirst(t *testing.T) {
	for name, c := range map[string]struct {
		mode                   string
		canRestore, isIncluded bool
	}{
		"restore_command":                 {mode: "on", canRestore: true},
		"always":                          {mode: "always", canRestore: true},
		"always, no restore_command":      {mode: "always"},
		"no restore_command":              {mode: "on"},
		"archive_command in another file": {mode: "on", canRestore: true, isIncluded: true},
	} {
		t.Run(name, func(t *testing.T) {
			const abandoned = "1\t0/1000000\tno recovery target specified\n"
			ctx, archive := t.Context(), t.TempDir()
			a := newRig(t, postgrestest.NewestVersion(), nil).primary()
			a.proc.Stop(syscall.SIGINT)
			a.must(os.WriteFile(filepath.Join(archive, wal.Timeline(3).HistoryFileName()), []byte(abandoned), 0o600))
			settings := a.settings()
			settings.Parameters["archive_mode"] = c.mode
			command := fmt.Sprintf("cp %%p %[1]s/%%f && echo %%f >>%[1]s/order", archive)
			if c.canRestore {
				settings.Parameters["restore_command"] = "cp " + archive + "/%f %p"
			} else {
				command = "test ! -f " + archive + "/%f && " + command
			}
			if c.isIncluded {
				a.must(os.WriteFile(a.dir.Join("postgresql.base.conf"), []byte("archive_command = '"+command+"'\n"), 0o600))
			} else {
				settings.Parameters["archive_command"] = command
			}
			a.start(postgres.RoleReplica, settings, postgres.Upstream{})
			a.promoteWithRetry(5)
			a.sql("CREATE TABLE public.t ()")
			segment := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
			var order []string
			a.eventually("the new timeline is archived", func() bool {
				a.Observe(ctx)
				content, _ := os.ReadFile(filepath.Join(archive, "order"))
				order = strings.Fields(string(content))
				return slices.Contains(order, segment)
			})
			// The filter's probes precede the history files.
			order = slices.DeleteFunc(order, func(f string) bool { return strings.HasSuffix(f, ".backup") })
			if c.mode == "always" { // They are queued after the promotion, and precede only the WAL.
				order = slices.DeleteFunc(order[:slices.Index(order, segment)], func(f string) bool { return !strings.HasSuffix(f, ".history") })
				slices.Sort(order)
			}
			require.Equal(t, []string{wal.Timeline(2).HistoryFileName(), wal.Timeline(4).HistoryFileName(), wal.Timeline(5).HistoryFileName()}, order[:min(3, len(order))])
			kept, err := os.ReadFile(filepath.Join(archive, wal.Timeline(3).HistoryFileName()))
			require.NoError(t, err)
			require.Equal(t, abandoned, string(kept))
		})
	}
}

// promoteWithRetry repeats a promotion once if it asks for a new decision, as the agent does.
func (r *rig) promoteWithRetry(minTimeline wal.Timeline) {
	r.t.Helper()
	err := r.Promote(r.t.Context(), "test", minTimeline)
	if errors.Is(err, errUncheckedWAL) {
		err = r.Promote(r.t.Context(), "test", minTimeline)
	}
	r.must(err)
}

// newStandbyBehindArchive returns a disconnected standby that has the table streamed, and a function that creates a table on its
// former primary and archives it. The standby does not ask the archive again unless it is woken.
func newStandbyBehindArchive(t *testing.T) (b *rig, archiveTable func(name string)) {
	major, archive := postgrestest.NewestVersion(), t.TempDir()
	a := newRig(t, major, nil).primary()
	b = newRig(t, major, nil).follow(a)
	a.sql("CREATE TABLE public.streamed ()")
	b.waitRows(a)
	s := with(b.settings(), "wal_retrieve_retry_interval", "1h")
	s.RecoveryConf = map[string]string{"restore_command": "cp " + archive + "/%f %p"}
	_, err := b.Configure(t.Context(), s, postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	b.must(b.StopReceiving(t.Context()))
	b.eventually("replay is idle", func() bool { return b.sql(idleReplaySQL) == "t" })
	return b, func(name string) {
		a.sql("CREATE TABLE public." + name + " ()")
		segment := a.sql("SELECT pg_walfile_name(pg_switch_wal())")
		content, err := os.ReadFile(a.dir.WALFile(segment))
		a.must(err)
		a.must(atomicfile.Write(filepath.Join(archive, segment), content, 0o600))
	}
}

func (r *rig) hasTable(name string) bool {
	return r.sql("SELECT to_regclass('public."+name+"') IS NOT NULL") == "t"
}

// A promotion that skips a timeline continues no WAL that its caller has not seen (invariant I12).
//
//make:ci
func TestPromotionReplaysNoUncheckedWAL(t *testing.T) {
	t.Run("archived before the promotion", func(t *testing.T) {
		b, archiveTable := newStandbyBehindArchive(t)
		archiveTable("first")
		require.ErrorIs(t, b.Promote(t.Context(), "test", 3), errUncheckedWAL)
		require.Equal(t, postgres.RoleReplica, b.Observe(t.Context()).Role)

		archiveTable("second")
		b.eventually("the archive is open again", func() bool { return b.Reload(t.Context()) == nil && b.hasTable("second") })
		require.ErrorIs(t, b.Promote(t.Context(), "test", 3), errUncheckedWAL, "the WAL may have arrived just before the call")

		checked := b.Observe(t.Context()).Position()
		b.sql("SELECT pg_wal_replay_pause()")
		b.must(b.Promote(t.Context(), "test", 3))
		require.Equal(t, checked, b.Observe(t.Context()).History.BranchPoint(3))
	})
	t.Run("archived during the promotion", func(t *testing.T) {
		b, archiveTable := newStandbyBehindArchive(t)
		// A busy machine can delay the startup process in the same way.
		startup, err := strconv.Atoi(b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
		b.must(err)
		b.must(syscall.Kill(startup, syscall.SIGSTOP))
		defer func() { _ = syscall.Kill(startup, syscall.SIGCONT) }()
		promoted := make(chan error, 1)
		go func() { promoted <- b.Promote(t.Context(), "test", 3) }()
		b.eventually("the promotion is requested", func() bool { return fsutil.Exists(b.dir.Join("promote")) })
		archiveTable("late")
		b.must(syscall.Kill(startup, syscall.SIGCONT))
		b.must(<-promoted)
		require.False(t, b.hasTable("late"))
	})
	t.Run("delayed and never idle", func(t *testing.T) {
		b, archiveTable := newStandbyBehindArchive(t)
		s := with(b.conf.LastApplied().Settings(), "wal_retrieve_retry_interval", "1ms", "recovery_min_apply_delay", "1h")
		_, err := b.Configure(t.Context(), s, postgres.RoleReplica, postgres.Upstream{})
		b.must(err)
		archiveTable("first")
		require.ErrorIs(t, b.Promote(t.Context(), "test", 3), errUncheckedWAL)
		require.Equal(t, "1h", b.sql("SHOW recovery_min_apply_delay"))
		b.must(b.Promote(t.Context(), "test", 3))
		require.True(t, b.hasTable("first"))
		require.EqualValues(t, 3, b.Observe(t.Context()).Timeline)
	})
	t.Run("closed by an agent that has exited", func(t *testing.T) {
		b, archiveTable := newStandbyBehindArchive(t)
		s := b.conf.LastApplied().Settings()
		_, err := b.archiver.CloseArchive()
		b.must(err)
		archiveTable("first")
		_, err = b.Configure(t.Context(), s, postgres.RoleReplica, postgres.Upstream{Host: "127.0.0.1", Port: postgrestest.FreePort(t)})
		b.must(err)
		b.eventually("an upstream opens the archive", func() bool { return b.Reload(t.Context()) == nil && b.hasTable("first") })

		_, err = b.archiver.CloseArchive()
		b.must(err)
		b.proc.Stop(syscall.SIGINT)
		archiveTable("second")
		b.start(postgres.RoleReplica, s, postgres.Upstream{})
		b.eventually("a restart opens the archive", func() bool { return b.hasTable("second") })
	})
}
