//go:build linux

package local

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/postgres/wal"
)

// divergeWithUnarchivedWAL returns a crashed primary a and its promoted standby b, which lacks the table "lost". The
// first and last WAL segments that a has not archived are returned as paths in the archive, which now accepts them.
func divergeWithUnarchivedWAL(t *testing.T, change func(*Config)) (a, b *rig, first, last string) {
	archive := t.TempDir()
	gate := filepath.Join(archive, "open")
	a = newRig(t, "15", change)
	settings := a.settings()
	settings.Parameters["archive_mode"] = "on"
	settings.Parameters["archive_command"] = "test -f " + gate + " && cp %p " + archive + "/%f"
	a.must(a.Initdb(t.Context(), nil))
	a.start(postgres.RolePrimary, settings, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b = newRig(t, "15", change).follow(a)
	a.sql("CREATE TABLE public.t AS SELECT 1 AS i")
	first = a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	a.sql("SELECT pg_switch_wal()")
	a.sql("CREATE TABLE public.u AS SELECT 1 AS i")
	b.waitRows(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT 1 AS i")
	last = a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	a.sql("SELECT pg_switch_wal()")
	a.proc.Kill()
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	a.must(os.WriteFile(gate, nil, 0o600))
	return a, b, filepath.Join(archive, first), filepath.Join(archive, last)
}

// TestArchiveBeforeRewind checks that pending WAL files are archived before a rewind removes them (hazard B12).
func TestArchiveBeforeRewind(t *testing.T) {
	a, b, first, last := divergeWithUnarchivedWAL(t, nil)
	a.must(a.Rewind(t.Context(), b.source(), nil))
	if !fsutil.Exists(first) {
		t.Errorf("%s is not in the archive", first)
	}
	if fsutil.Exists(last) {
		t.Errorf("%s is in the archive although it holds WAL after the fork", last)
	}
}

// TestNoManualStartDuringCrashRecovery checks that no other server can read the configuration while the crash recovery before a
// rewind needs standby.signal to be absent (hazard A17).
func TestNoManualStartDuringCrashRecovery(t *testing.T) {
	wrapper := filepath.Join(t.TempDir(), "postgres")
	program := filepath.Join(postgrestest.BinDir(t, "15"), "postgres")
	script := "#!/bin/sh\n[ \"$1\" != --single ] || " + program + ` -C port -D "$3" >"$0.out" 2>&1 3<&-` + "\nexec " + program + ` "$@"`
	require.NoError(t, os.WriteFile(wrapper, []byte(script), 0o700))
	a, b, _, _ := divergeWithUnarchivedWAL(t, func(c *Config) { c.BinNames["postgres"] = wrapper })
	a.must(a.Rewind(t.Context(), b.source(), nil))
	out, err := os.ReadFile(wrapper + ".out")
	a.must(err)
	require.Contains(t, string(out), "pgregent.start-by-agent-only")
	a.checkFile(a.dir.Join("pgregent.start.conf"), "", 0o600)
}

// TestStalledRewind checks that neither an archive command nor pg_rewind can make a rewind wait forever.
//
//make:ci
func TestStalledRewind(t *testing.T) {
	hang := filepath.Join(t.TempDir(), "hang")
	require.NoError(t, os.WriteFile(hang, []byte("#!/bin/sh\nexec sleep 600\n"), 0o700))
	a, b, _, _ := divergeWithUnarchivedWAL(t, func(c *Config) {
		c.BinNames["pg_rewind"] = hang
		c.CopyIdle = 3 * time.Second
	})
	settings := with(a.settings(), "archive_mode", "on", "archive_command", hang)
	_, err := a.Configure(t.Context(), settings, postgres.RoleReplica, postgres.Upstream{})
	a.must(err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.ErrorContains(t, a.Rewind(ctx, b.source(), nil), "no progress")
}

// TestSameTimelineElsewhere checks that comparing WAL detects a server that was promoted independently, at the
// same LSN and to the same timeline number (hazard B10).
func TestSameTimelineElsewhere(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b, c := newRig(t, "15", nil).follow(a), newRig(t, "15", nil).follow(a)
	a.proc.Stop(syscall.SIGINT)
	b.must(b.Promote(t.Context(), "", 0))
	b.must(c.Promote(t.Context(), "", 0))
	for _, at := range []struct {
		*rig
		other wal.Timeline
	}{{c, 2}, {b, 0}} {
		from := at.source()
		info, err := b.Identify(t.Context(), from)
		if err != nil || info.Position.Timeline != 2 || info.ConflictingTimeline != at.other {
			t.Errorf("%+v, %v; want the conflicting timeline %d", info, err, at.other)
		}
	}
}

// TestSameTimelineFromOneSecond checks that two restores are told apart although they have ended in the same second, and so begin
// their timelines with identical checkpoints (hazard B10). The test gets such checkpoints by copying a restored server.
//
//make:ci
func TestSameTimelineFromOneSecond(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	a.proc.Stop(syscall.SIGINT)
	command, err := a.Command(t.Context(), postgres.RolePrimary)
	a.must(err)
	a.must(os.WriteFile(a.dir.Join("recovery.signal"), nil, 0o600))
	a.must(fsutil.AppendText(a.dir.Join("postgresql.auto.conf"), "restore_command = 'false'\n"))
	a.proc = pgtest.Start(t, command)
	a.until("the recovery has ended", func(s postgres.Status) bool { return s.Role == postgres.RolePrimary && s.Timeline == 2 })
	a.proc.Stop(syscall.SIGINT)
	twin := newRig(t, "15", nil)
	a.must(exec.CommandContext(t.Context(), "cp", "-aT", a.dir.Path, twin.dir.Path).Run())
	for _, r := range []*rig{a, twin} {
		r.start(postgres.RolePrimary, with(r.settings(), "wal_keep_size", "1GB"), postgres.Upstream{})
	}
	a.sql("CREATE TABLE public.t ()")
	twin.proc.Stop(syscall.SIGINT)
	info, err := twin.Identify(t.Context(), a.source())
	require.NoError(t, err)
	require.EqualValues(t, 2, info.ConflictingTimeline, "only the source has committed")

	twin.start(postgres.RolePrimary, with(twin.settings(), "wal_keep_size", "1GB"), postgres.Upstream{})
	twin.sql("CREATE TABLE public.t ()")
	for source, want := range map[*rig]wal.Timeline{a: 2, twin: 0} {
		info, err := twin.Identify(t.Context(), source.source())
		require.NoError(t, err)
		require.Equal(t, want, info.ConflictingTimeline)
	}
}

// TestSeveralHosts checks that the primary is chosen among a remote cluster's hosts, or else the most advanced server:
// a demoted primary may have commits that its replicas lack.
func TestSeveralHosts(t *testing.T) {
	port := strconv.Itoa(postgrestest.FreePort(t))
	at := func(host string) *rig {
		return newRig(t, "15", func(c *Config) {
			c.Listen, c.BootstrapHBA = host+":"+port, []string{"host replication all 127.0.0.0/8 scram-sha-256"}
		})
	}
	a := at("127.0.0.1").primary()
	b := at("127.0.0.2").follow(a)
	from := a.source()
	from.Host, from.Remote = "127.0.0.2,127.0.0.1,127.0.0.3", true
	check := func(replica bool) {
		t.Helper()
		info, err := b.Identify(t.Context(), from)
		if err != nil || info.Host != "127.0.0.1" || info.Replica != replica {
			t.Errorf("%+v, %v", info, err)
		}
	}
	check(false)
	_, err := b.Configure(t.Context(), b.settings(), postgres.RoleReplica, postgres.Upstream{})
	b.must(err)
	b.until("the replica is detached", func(s postgres.Status) bool { return !s.Streaming })
	a.sql("CREATE TABLE public.more AS SELECT 1 AS i")
	a.proc.Stop(syscall.SIGINT)
	a.start(postgres.RoleReplica, a.settings(), postgres.Upstream{})
	check(true)
}

// TestRewindImpossible checks that an impossible rewind is reported and leaves the directory unchanged.
func TestRewindImpossible(t *testing.T) {
	a := newRig(t, "15", func(c *Config) { c.InitdbOptions = append(c.InitdbOptions, "no-data-checksums") })
	a.must(a.Initdb(t.Context(), nil))
	s := a.settings()
	s.Parameters["wal_log_hints"] = "off"
	a.start(postgres.RolePrimary, s, postgres.Upstream{})
	a.must(a.PrepareCluster(t.Context()))
	b := newRig(t, "15", nil).follow(a)
	a.proc.Stop(syscall.SIGINT)
	if err := a.Rewind(t.Context(), b.source(), nil); !errors.Is(err, postgres.ErrRewindImpossible) ||
		!strings.Contains(err.Error(), "wal_log_hints") {
		t.Errorf("a rewind without checksums or wal_log_hints: %v", err)
	}
	a.start(postgres.RolePrimary, a.settings(), postgres.Upstream{})
	b.waitRows(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT 1 AS i")
	a.proc.Kill()
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	a.reconfigure(func(c *Config) { c.RewindOptions = []string{"--no-such-option"} })
	before := a.Observe(t.Context())
	err := a.Rewind(t.Context(), b.source(), nil)
	after := a.Observe(t.Context())
	if !errors.Is(err, postgres.ErrRewindImpossible) || after.Data != postgres.DataReady ||
		!after.Control.SignalStandby {
		t.Errorf("a rewind with an invalid option: %v, before %+v, after %+v", err, before.Control, after.Control)
	}
	a.reconfigure(func(c *Config) { c.RewindOptions = nil })
	gone := b.source()
	gone.Port = postgrestest.FreePort(t)
	if err := a.Rewind(t.Context(), gone, nil); err == nil || errors.Is(err, postgres.ErrRewindImpossible) {
		t.Errorf("a rewind from an unreachable server: %v", err)
	}
	var progress postgres.Progress
	a.must(a.Rewind(t.Context(), b.source(), func(p postgres.Progress) { progress = p }))
	if progress.DoneBytes == 0 || progress.TotalBytes == 0 {
		t.Errorf("last progress of the rewind = %+v, want byte counts", progress)
	}
}

// stoppedRewind runs a rewind, cancels it when until returns, and checks the resulting state of the directory.
func (r *rig) stoppedRewind(from *rig, until func(context.Context)) (left postgres.DataState, err error) {
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	go func() { until(ctx); cancel() }()
	err = r.Rewind(ctx, from.source(), nil)
	st := r.Observe(r.t.Context())
	impossible := errors.Is(err, postgres.ErrRewindImpossible)
	if st.Data != postgres.DataReady && st.Data != postgres.DataInterrupted ||
		impossible != (st.Data == postgres.DataInterrupted) {
		r.t.Errorf("stopped: %v, left %v %s", err, st.Data, st.DataErr)
	}
	return st.Data, err
}

// TestRewindKilled interrupts a rewind at many points. The directory must either be repairable by another rewind, or be
// marked and never started (hazards B11, D5).
func TestRewindKilled(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	b := newRig(t, "15", nil).follow(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT generate_series(1, 1000) AS i")
	a.proc.Kill()
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.slotsAt(map[string]wal.LSN{"a": 0})) // retain the WAL since the fork
	b.sql("CREATE TABLE public.big AS SELECT generate_series(1, 300000) AS i, repeat('x', 100) AS t")
	b.must(b.Checkpoint(t.Context()))
	copyTo := func(from, to string) {
		t.Helper()
		if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	saved, big := a.cfg.DataDir+".saved", a.dir.Join(b.sql("SELECT pg_relation_filepath('public.big')"))
	copyTo(a.cfg.DataDir, saved)
	restore := func() {
		a.must(os.RemoveAll(a.cfg.DataDir))
		copyTo(saved, a.cfg.DataDir)
		a.must(a.dir.RemoveMarker(datadir.RewindMarker))
	}
	seen := map[postgres.DataState]int{}
	for _, later := range []time.Duration{0, 20 * time.Millisecond} { // while it writes
		left, _ := a.stoppedRewind(b, func(ctx context.Context) {
			for !fsutil.Exists(big) && osproc.Sleep(ctx, time.Millisecond) == nil {
			}
			_ = osproc.Sleep(ctx, later)
		})
		if seen[left]++; left == postgres.DataInterrupted {
			// Single-user mode makes the same checks as a postmaster, and exits if it passes them.
			a.must(atomicfile.Remove(a.dir.Join("standby.signal")))
			out, err := exec.Command(a.programs.Paths()["postgres"], "--single", "-D", a.cfg.DataDir).CombinedOutput()
			require.Error(t, err)
			require.Contains(t, string(out), "PG_VERSION", "a manual start must fail")
			version, err := exec.Command("/bin/sh", "-c", `printf %s "$(cat "$0")"`, a.dir.Join("PG_VERSION")).Output()
			require.NoError(t, err)
			require.Equal(t, "15", string(version), "a restore_command may depend on the version")
			require.Equal(t, 15, a.Observe(t.Context()).Control.CatalogMajor)
		}
		restore()
	}
	for delay := 20 * time.Millisecond; ; delay += delay / 2 {
		left, err := a.stoppedRewind(b, func(ctx context.Context) { _ = osproc.Sleep(ctx, delay) })
		if err == nil {
			break
		}
		if seen[left]++; left == postgres.DataInterrupted {
			restore()
		}
		if delay > time.Minute {
			t.Fatal(err)
		}
	}
	if seen[postgres.DataReady] == 0 || seen[postgres.DataInterrupted] == 0 {
		t.Errorf("the rewind was not stopped in both phases: %v", seen)
	}
	a.start(postgres.RoleReplica, a.settings(),
		postgres.Upstream{Name: "b", Host: "127.0.0.1", Port: b.port, Slot: "a"})
	a.waitRows(b)
	if got := a.sql("SELECT count(*) FROM public.big"); got != "300000" {
		t.Errorf("%s rows", got)
	}
}

// TestRewindWithoutWAL checks that a rewind fails if the source has removed WAL that the server would wait for forever
// (hazard B11).
func TestRewindWithoutWAL(t *testing.T) {
	small := func(c *Config) { c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1") }
	a := newRig(t, "15", small).primary()
	b := newRig(t, "15", nil).follow(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost AS SELECT generate_series(1, 1000) AS i")
	a.proc.Kill()
	s := b.settings()
	s.Parameters["wal_keep_size"], s.Parameters["max_wal_size"], s.Parameters["min_wal_size"] = "16MB", "2MB", "2MB"
	b.start(postgres.RoleReplica, s, postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.sql("CREATE TABLE public.big AS SELECT generate_series(1, 500000) AS i")
	for range 3 {
		b.must(b.Checkpoint(t.Context()))
		b.sql("SELECT pg_switch_wal()")
	}
	err := a.Rewind(t.Context(), b.source(), nil)
	st := a.Observe(t.Context())
	if !errors.Is(err, postgres.ErrRewindImpossible) || !strings.Contains(err.Error(), "recovery needs WAL") ||
		st.Data != postgres.DataInterrupted {
		t.Errorf("a rewind to a source without the WAL: %v, left %v", err, st.Data)
	}
	if !st.Control.BackupLabel || st.Control.Restore.Prepared {
		t.Errorf("the backup_label of an unfinished rewind must not count as a restored backup: %+v", st.Control)
	}
	a.must(a.Clone(t.Context(), b.source(), nil))
}

// TestRewindWithDamagedWAL checks that a primary whose crash recovery stops before the fork is not left ready to start.
// Its WAL then ends in a checkpoint that the source lacks, at a position that looks like an ancestor of the source.
func TestRewindWithDamagedWAL(t *testing.T) {
	const size = 1 << 20
	a := newRig(t, "15", func(c *Config) { c.InitdbOptions = append(c.InitdbOptions, "wal-segsize=1") }).primary()
	b := newRig(t, "15", nil).follow(a)
	damaged := a.flushed("SELECT pg_logical_emit_message(true, 'x', repeat('x', 3 << 20))") - size
	a.flushed("SELECT pg_logical_emit_message(true, 'x', repeat('x', 2 << 20))")
	b.waitRows(a)
	b.proc.Stop(syscall.SIGINT)
	a.sql("CREATE TABLE public.lost ()")
	a.proc.Kill()
	b.start(postgres.RoleReplica, b.settings(), postgres.Upstream{})
	b.must(b.Promote(t.Context(), "", 0))
	b.must(b.Checkpoint(t.Context()))
	f, err := os.OpenFile(a.dir.WALFile(wal.Timeline(1).SegmentName(damaged, size)), os.O_WRONLY, 0)
	a.must(err)
	_, err = f.WriteAt([]byte("damaged"), size-100)
	a.must(errors.Join(err, f.Close()))

	err = a.Rewind(t.Context(), b.source(), nil)
	if left := a.Observe(t.Context()).Data; !errors.Is(err, postgres.ErrRewindImpossible) || left != postgres.DataInterrupted {
		t.Errorf("a rewind with damaged WAL: %v, left %v", err, left)
	}
}

// TestPromotionIDTravelsWithData checks that PostgreSQL itself carries the ID of a promotion to clones, standbys and later
// timelines, and that an aborted promotion leaves nothing behind (hazards B10, D4).
//
//make:ci
func TestPromotionIDTravelsWithData(t *testing.T) {
	a := newRig(t, "15", nil).primary()
	promoteAgain := func(id string) {
		a.proc.Stop(syscall.SIGINT)
		a.start(postgres.RoleReplica, a.settings(), postgres.Upstream{})
		a.must(a.Promote(t.Context(), id, 0))
	}
	hasIDs := func(h wal.History, ids ...string) bool {
		return slices.EqualFunc(h.Switches, ids, func(s wal.Switch, id string) bool { return s.PromotionID == id })
	}
	promoteAgain("first")
	b := newRig(t, "15", nil).follow(a)

	a.must(timelines.SkipTimelineNumber(a.dir, 3))
	a.must(timelines.LabelNextPromotion(a.dir, 2, "aborted"))
	promoteAgain("")
	promoteAgain("third")
	b.eventually("the standby has the IDs", func() bool { return hasIDs(b.Observe(t.Context()).History, "first", "", "third") })
	a.proc.Kill()
	if h := a.Observe(t.Context()).Control.TimelineHistory; h.Tip != 4 || !hasIDs(h, "first", "", "third") {
		t.Errorf("history of timeline %d after a crash:\n%v", h.Tip, h)
	}

	// A standby that had replayed another version of timeline 2 does not take its upstream's word for it.
	other := wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 1, PromotionID: "other"}}}
	b.must(os.WriteFile(b.dir.WALFile(wal.Timeline(2).HistoryFileName()), []byte(other.String()), 0o600))
	b.proc.Stop(syscall.SIGINT)
	if id := b.Observe(t.Context()).Control.TimelineHistory.PromotionID(2); id != "other" {
		t.Errorf("timeline 2 of a standby with mixed WAL is attributed to %q", id)
	}
}

// A standby has received a new timeline, and crashes before pg_control shows it. The source has continued the old timeline, so
// pg_rewind would overlook the checkpoints that crash recovery writes there.
func TestRewindFromTimelineUnknownToControlFile(t *testing.T) {
	major := postgrestest.NewestVersion()
	a := newRig(t, major, nil).primary()
	promoted, standby := newRig(t, major, nil).follow(a), newRig(t, major, nil).follow(a)
	a.sql("CREATE TABLE public.before ()")
	promoted.waitRows(a)
	standby.waitRows(a)
	standby.proc.Kill()
	promoted.must(promoted.Promote(t.Context(), "", 0))
	a.sql("CREATE TABLE public.after AS SELECT generate_series(1, 1000)")
	history, err := datadir.ReadTimelineHistory(promoted.dir.Path, 2)
	require.NoError(t, err)
	segment := wal.Timeline(2).SegmentName(history.Switches[0].LSN, 16<<20)
	receive := func(name string) {
		data, err := os.ReadFile(promoted.dir.WALFile(name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(standby.dir.WALFile(name), data, 0o600))
	}
	receive(wal.Timeline(2).HistoryFileName())

	require.NoError(t, os.WriteFile(standby.dir.WALFile(segment), make([]byte, 16<<20), 0o600))
	end, err := standby.WALEnd(t.Context())
	if err != nil || end.Timeline != 1 {
		t.Errorf("with an empty segment of timeline 2, the WAL ends at %v (%v); want timeline 1", end, err)
	}

	receive(segment)
	require.ErrorIs(t, standby.Rewind(t.Context(), a.source(), nil), postgres.ErrRewindImpossible)
}
