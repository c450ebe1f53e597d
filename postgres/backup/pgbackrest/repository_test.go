//go:build linux

package pgbackrest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/wal"
)

func (r *rig) wantError(what string, got, want error) {
	r.Helper()
	if !errors.Is(got, want) {
		r.Fatalf("%s: got the error %v, want %v", what, got, want)
	}
}

func labelsOf(backups []backup.Backup) (labels []string) {
	for _, b := range backups {
		labels = append(labels, b.Label)
	}
	return labels
}

func segmentNames(a backup.Archive) (names []string) {
	for _, s := range a.Segments {
		names = append(names, s.Start.Timeline.SegmentName(s.Start.LSN, a.SegmentSize))
	}
	return names
}

func TestFiles(t *testing.T) {
	forEachSetup(t, func(r *rig) {
		_, err := r.repo.ReadFile(r.ctx, "manifest")
		r.wantError("ReadFile in an empty repository", err, backup.ErrNotFound)
		r.must(r.repo.RemoveFile(r.ctx, "manifest"))

		otherKey := r.at
		otherKey.Key = "another key"
		reader := r.open(otherKey)
		for _, content := range []string{"first\x00\xff\n", "second", ""} {
			r.must(r.repo.WriteFile(r.ctx, "manifest", []byte(content)))
			if got, err := reader.ReadFile(r.ctx, "manifest"); err != nil || string(got) != content {
				r.Fatalf("ReadFile = %q, %v; want %q", got, err, content)
			}
		}
		_, err = r.repo.Catalog(r.ctx)
		r.wantError("Catalog before Attach", err, backup.ErrNotFound)
		r.must(r.repo.RemoveFile(r.ctx, "manifest"))
		_, err = r.repo.ReadFile(r.ctx, "manifest")
		r.wantError("ReadFile after RemoveFile", err, backup.ErrNotFound)
		r.must(r.repo.WriteFile(r.ctx, "manifest", []byte("after the last file was removed")))
		if r.repo.WriteFile(r.ctx, "../archive.info", nil) == nil {
			r.Error("WriteFile accepted a name with a slash")
		}
	})
}

func TestBackupAndRestore(t *testing.T) {
	// With any of these, the first backup would fail or go elsewhere.
	t.Setenv("PGBACKREST_REPO1_PATH", "/nonexistent")
	t.Setenv("PGBACKREST_REPO1_CIPHER_PASS", "other")
	forEachSetup(t, func(r *rig) {
		walDir, tablespace := filepath.Join(r.base, "wal"), filepath.Join(r.base, "tablespace")
		r.must(os.Mkdir(tablespace, 0o700))
		r.startCluster("--waldir=" + walDir)
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		r.primary.sql("CREATE TABLESPACE other LOCATION '" + tablespace + "'")
		r.primary.sql("CREATE TABLE t TABLESPACE other AS SELECT 1 AS n")

		var done, total int64
		full, err := r.repo.Backup(r.ctx, backup.Options{Progress: func(d, t int64) { done, total = d, t }})
		r.must(err)
		if done != total || total < full.Size*9/10 || total > full.Size*11/10 {
			r.Errorf("the last progress is %d of %d bytes, for a backup of %d", done, total, full.Size)
		}
		isPlausible := full.Base == "" && full.SystemID == r.systemID() && full.Major == 15 && full.Start.Timeline == 1 &&
			full.Start.LSN < full.Stop.LSN && full.StoppedAt.After(full.StartedAt) && full.StoredSize > 0
		if !isPlausible {
			r.Errorf("the first backup is %+v", full)
		}

		r.primary.sql("INSERT INTO t VALUES (2)")
		r.switchTimeline()
		r.primary.sql("INSERT INTO t VALUES (3)")
		diff := r.backup(false)
		if diff.Base != full.Label || diff.Start.Timeline != 2 || diff.StoredSize > full.StoredSize/2 {
			r.Errorf("the differential backup after a timeline switch is %+v", diff)
		}
		last := r.archive("INSERT INTO t VALUES (4)")

		c := r.catalog()
		a := c.Archives[0]
		names := segmentNames(a)
		if !slices.Equal(c.Backups, []backup.Backup{full, diff}) || len(c.Archives) != 1 {
			r.Errorf("the catalog is %+v", c)
		}
		if a.SegmentSize != segmentSize || names[len(names)-1] != last || !slices.Equal(a.Timelines, []wal.Timeline{2}) {
			r.Errorf("the archive has %v and the timelines %v; want the last segment %s", names, a.Timelines, last)
		}
		if age := time.Since(a.Segments[len(names)-1].ArchivedAt); age < -time.Second || age > 2*time.Minute {
			r.Errorf("the last segment is %v old", age)
		}

		fetched := filepath.Join(r.base, "fetched")
		r.must(r.repo.FetchWAL(r.ctx, r.systemID(), "00000002.history", fetched))
		got, _ := os.ReadFile(fetched)
		if want, _ := os.ReadFile(filepath.Join(walDir, "00000002.history")); !bytes.Equal(got, want) {
			r.Errorf("fetched the history file %q, want %q", got, want)
		}
		r.wantError("FetchWAL", r.repo.FetchWAL(r.ctx, r.systemID(), "00000003.history", fetched), backup.ErrNotFound)
		if status, out := r.shell(r.install().Restore, last, "pg_wal/RECOVERYXLOG"); status != 0 {
			r.Errorf("restore_command exited with status %d: %s", status, out)
		}

		o := backup.RestoreOptions{Label: diff.Label, DataDir: filepath.Join(r.base, "copy")}
		if r.repo.Restore(r.ctx, o) == nil {
			r.Fatal("Restore accepted a tablespace without a directory for it")
		}
		o.TablespaceDir = filepath.Join(r.base, "copied tablespaces")
		spooled := filepath.Join(r.tool.cfg.Dir, "spool", "archive", stanza, "in", "file")
		r.must(writeNewFile(spooled, nil))
		r.must(r.repo.Restore(r.ctx, o))
		r.checkRestoredFiles(o)
		if _, err := os.Stat(spooled); err != nil {
			r.Errorf("the restore touched the member's spool directory: %v", err)
		}
		for _, restored := range []*server{r.replay(o.DataDir), r.recover(full.Label)} {
			if got := restored.sql("SELECT array_agg(n ORDER BY n) FROM t"); got != "{1,2,3,4}" {
				r.Errorf("the restored table has %s", got)
			}
		}
		r.wantError("Restore", r.repo.Restore(r.ctx, backup.RestoreOptions{Label: "none", DataDir: r.TempDir()}), backup.ErrNotFound)

		for _, key := range []string{"wrong", "also wrong", ""} {
			wrong := r.at
			wrong.Key = key
			_, err := r.open(wrong).Catalog(r.ctx)
			r.wantError("Catalog with another key", err, backup.ErrWrongKey)
			r.wantError("Attach with another key", r.open(wrong).Attach(r.ctx, r.systemID(), ""), backup.ErrWrongKey)
		}
		r.run("/bin/sh", filepath.Join(r.tool.cfg.Dir, scriptName), "check")
		r.checkSecretsArePrivate()
	})
}

func (r *rig) checkRestoredFiles(o backup.RestoreOptions) {
	r.Helper()
	if signals, _ := filepath.Glob(filepath.Join(o.DataDir, "*.signal")); len(signals) > 0 {
		r.Errorf("the restore left %v", signals)
	}
	if conf, _ := os.ReadFile(filepath.Join(o.DataDir, "postgresql.auto.conf")); bytes.Contains(conf, []byte("=")) {
		r.Errorf("the restore left settings:\n%s", conf)
	}
	if info, err := os.Lstat(filepath.Join(o.DataDir, "pg_wal")); err != nil || !info.IsDir() {
		r.Errorf("pg_wal is not a directory of its own: %v", err)
	}
	links, _ := filepath.Glob(filepath.Join(o.DataDir, "pg_tblspc", "*"))
	if target, _ := os.Readlink(links[0]); filepath.Dir(target) != o.TablespaceDir {
		r.Errorf("the tablespace is in %s, want it in %s", target, o.TablespaceDir)
	}
}

func (r *rig) checkSecretsArePrivate() {
	r.Helper()
	r.must(filepath.WalkDir(r.tool.cfg.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Mode().Perm() != 0o600 {
			r.Errorf("%s has the mode %v", path, info.Mode())
		}
		return err
	}))
	r.must(r.tool.Uninstall(r.ctx))
	if left, _ := filepath.Glob(filepath.Join(r.tool.cfg.Dir, "pg*")); len(left) > 0 {
		r.Errorf("Uninstall left %v", left)
	}
}

func TestExpireAndVerify(t *testing.T) {
	forEachSetup(t, func(r *rig) {
		r.startCluster()
		r.archive("CREATE TABLE t (n int)")
		first := r.backup(true)
		firstDiff := r.backup(false)
		second := r.backup(true)
		middle := r.archive("INSERT INTO t VALUES (1)")
		r.switchTimeline()
		secondDiff := r.backup(false)
		before := r.catalog()
		if len(before.Backups) != 4 {
			r.Fatalf("a backup has expired another: %v", labelsOf(before.Backups))
		}

		if r.repo.Expire(r.ctx, []string{first.Label}) == nil {
			r.Error("Expire removed a backup on which a remaining one depends")
		}
		for range 2 {
			r.must(r.repo.Expire(r.ctx, []string{first.Label, firstDiff.Label}))
		}
		after := r.catalog()
		if got := labelsOf(after.Backups); !slices.Equal(got, []string{second.Label, secondDiff.Label}) {
			r.Errorf("the remaining backups are %v", got)
		}
		want := segmentNames(before.Archives[0])
		want = want[slices.Index(want, wal.Timeline(1).SegmentName(second.Start.LSN, segmentSize)):]
		if got := segmentNames(after.Archives[0]); !slices.Equal(got, want) {
			r.Errorf("the remaining WAL is %v, want %v", got, want)
		}

		wantDamage := func(want ...string) {
			r.Helper()
			damage, err := r.repo.Verify(r.ctx)
			r.must(err)
			var got []string
			for _, d := range damage {
				got = append(got, d.Label+d.SystemID+d.Segment)
			}
			if !slices.Equal(got, want) {
				r.Errorf("Verify found %+v, want %v", damage, want)
			}
		}
		wantDamage()
		r.damage("backup/"+stanza+"/"+second.Label+"/bundle", "1")
		r.damage(archiveRoot, middle+"-")
		wantDamage(second.Label, secondDiff.Label, r.systemID()+middle)
		if err := r.repo.FetchWAL(r.ctx, r.systemID(), middle, filepath.Join(r.base, "fetched")); err == nil || errors.Is(err, backup.ErrNotFound) {
			r.Errorf("FetchWAL of a damaged segment: %v", err)
		}
		r.damage(archiveRoot, want[0]+"-")
		wantDamage(second.Label, secondDiff.Label, r.systemID()+want[0], r.systemID()+middle)
	})
}

// The new cluster comes from initdb, which makes no difference to pgBackRest: it has another system identifier, and uses the same
// names for its WAL.
func TestUpgradeAndReversal(t *testing.T) {
	forEachSetup(t, func(r *rig) {
		r.startCluster()
		oldID := r.systemID()
		r.primary.sql("CREATE TABLE t (n int)")
		oldBackup := r.backup(true)
		oldSegment := r.archive("INSERT INTO t VALUES (1)")
		r.primary.stop()
		r.must(os.Rename(r.dataDir, r.dataDir+".old"))

		r.initdb()
		newID := r.systemID()
		r.wantError("Attach", r.repo.Attach(r.ctx, newID, ""), backup.ErrOtherCluster)
		r.must(r.repo.Attach(r.ctx, newID, oldID))
		r.startPrimary()
		newSegment := r.archive("CREATE TABLE u ()")
		newBackup := r.backup(false)
		if newBackup.Base != "" || newBackup.SystemID != newID {
			r.Errorf("the first backup after the upgrade is %+v", newBackup)
		}
		r.must(r.repo.Expire(r.ctx, nil))
		r.must(r.repo.FetchWAL(r.ctx, oldID, oldSegment, filepath.Join(r.base, "fetched")))
		r.wantError("FetchWAL", r.repo.FetchWAL(r.ctx, "1", newSegment, filepath.Join(r.base, "fetched")), backup.ErrNotFound)
		if got := r.recover(oldBackup.Label).sql("SELECT count(*) FROM t"); got != "1" {
			r.Errorf("the former cluster was restored with %s rows", got)
		}

		r.primary.stop()
		r.must(os.RemoveAll(r.dataDir))
		r.must(os.Rename(r.dataDir+".old", r.dataDir))
		r.must(r.repo.Attach(r.ctx, oldID, newID))
		r.startPrimary()
		r.archive("INSERT INTO t VALUES (2)")
		r.backup(false)
		r.archive("INSERT INTO t VALUES (3)")
		r.must(r.repo.Expire(r.ctx, []string{newBackup.Label}))
		archives := r.catalog().Archives
		if len(archives) != 2 || archives[1].SystemID != oldID || len(archives[0].Segments) > 0 {
			r.Errorf("the archives after the reversal are %+v", archives)
		}
		if got := r.recover(oldBackup.Label).sql("SELECT count(*) FROM t"); got != "3" {
			r.Errorf("a recovery across the reversal has %s rows, want 3", got)
		}
		if damage, err := r.repo.Verify(r.ctx); len(damage) > 0 || err != nil {
			r.Errorf("Verify = %v, %v", damage, err)
		}
	})
}

func TestAttachCompletesAnInterruptedAttempt(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.initdb()
		_, err := r.repo.request(r.ctx, "stanza-create", stanzaOption, "--no-online")
		r.must(err)
		r.must(os.RemoveAll(filepath.Join(r.at.URL, "backup")))
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		r.catalog()
	})
}

func TestBadPageIsReportedAndRestorable(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.startCluster()
		r.primary.sql("CREATE TABLE t AS SELECT 1 AS n")
		file := filepath.Join(r.dataDir, r.primary.sql("SELECT pg_relation_filepath('t')"))
		r.primary.stop()
		page, err := os.ReadFile(file)
		r.must(err)
		page[4000] ^= 1
		r.must(os.WriteFile(file, page, 0o600))
		r.startPrimary()
		b := r.backup(true)
		if !b.HasBadPages {
			t.Error("the backup does not report the bad page")
		}
		r.recover(b.Label)
	})
}

func TestBacklogIsArchivedConcurrently(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.initdb()
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		r.primary = r.start(r.dataDir, r.port, "archive_mode=on", "archive_command=")
		for i := range 6 {
			r.primary.sql(fmt.Sprintf("CREATE TABLE t%d (); SELECT pg_switch_wal()", i))
		}
		r.primary.stop()
		first := oldestUnarchivedSegment(r.dataDir)
		if status, out := r.shell(r.install().Archive, first, "pg_wal/"+first); status != 0 {
			t.Fatalf("archive_command exited with status %d: %s", status, out)
		}
		if got := segmentNames(r.catalog().Archives[0]); len(got) != 4 || got[0] != first {
			t.Errorf("one archive_command for %s has archived %v, want 4 segments", first, got)
		}

		// This is the state while the first push is slower than the others.
		stored, _ := filepath.Glob(filepath.Join(r.at.URL, archiveRoot, "*", "*", first+"-*"))
		r.must(os.Remove(stored[0]))
		if got := segmentNames(r.catalog().Archives[0]); len(got) != 0 {
			t.Errorf("the catalog shows %v behind a segment that is still being pushed", got)
		}

		r.startPrimary()
		last := r.archive("CREATE TABLE last ()")
		a := r.catalog().Archives[0]
		names := segmentNames(a)
		span := int(a.Segments[len(names)-1].Start.LSN-a.Segments[0].Start.LSN)/segmentSize + 1
		if names[0] != first || names[len(names)-1] != last || span != len(names) {
			t.Errorf("the archive has %v, want %s to %s", names, first, last)
		}
		if markers, _ := filepath.Glob(filepath.Join(r.dataDir, "pg_wal", "archive_status", "*.pushed")); len(markers) > 0 {
			t.Errorf("markers are left: %v", markers)
		}
	})
}

// The archive filter of package postgres/local relies on these statuses before it archives a history file (hazard B10).
func TestRestoreCommandTellsOutageFromMissingFile(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.initdb()
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		command := r.install().Restore
		if !backrest.IsRestoreCommand(command) {
			t.Errorf("%s is not recognized", command)
		}
		if status, out := r.shell(command, "00000002.history", "pg_wal/RECOVERYHISTORY"); status != 1 {
			t.Errorf("status %d for a missing file, want 1: %s", status, out)
		}
		r.must(os.Rename(r.at.URL, r.at.URL+".away"))
		if status, out := r.shell(command, "00000002.history", "pg_wal/RECOVERYHISTORY"); status != 2 {
			t.Errorf("status %d for an unreachable repository, want 2: %s", status, out)
		}
	})
}

// Two members that are promoted from the same segment archive different partial files under one name (hazard B12).
func TestOnlyPartialSegmentsMayConflict(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		r := newRig(t, program, nil)
		r.initdb()
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		segments, _ := filepath.Glob(filepath.Join(r.dataDir, "pg_wal", "0*"))
		data, err := os.ReadFile(segments[0])
		r.must(err)
		command := r.install().Archive
		for suffix, statuses := range map[string][]int{".partial": {0, 0}, "": {0, 1}} {
			name := filepath.Base(segments[0]) + suffix
			for i, want := range statuses {
				data[len(data)-1]++
				r.must(os.WriteFile(segments[0]+suffix, data, 0o600))
				if got, out := r.shell(command, name, "pg_wal/"+name); got != want {
					t.Errorf("version %d of %s: archive_command exited with status %d, want %d: %s", i+1, name, got, want, out)
				}
			}
		}
	})
}

func TestUnreadableRepository(t *testing.T) {
	forEachSetup(t, func(r *rig) {
		r.initdb()
		r.must(r.repo.Attach(r.ctx, r.systemID(), ""))
		r.must(r.repo.WriteFile(r.ctx, "manifest", []byte("x")))
		checkFailures := func(repo *repository, when string) {
			r.Helper()
			_, catalogErr := repo.Catalog(r.ctx)
			_, readErr := repo.ReadFile(r.ctx, "manifest")
			fetchErr := repo.FetchWAL(r.ctx, r.systemID(), "00000002.history", filepath.Join(r.base, "fetched"))
			for _, err := range []error{catalogErr, readErr, fetchErr} {
				isMisleading := err == nil || errors.Is(err, backup.ErrNotFound) || errors.Is(err, backup.ErrWrongKey)
				if isMisleading || strings.Contains(err.Error(), "test-access-key") {
					r.Errorf("%s: got the error %v", when, err)
				}
			}
			r.Logf("%s: %v", when, catalogErr)
		}
		if r.s3 == nil {
			r.must(os.Chmod(r.at.URL, 0))
			defer func() { r.must(os.Chmod(r.at.URL, 0o700)) }()
			checkFailures(r.repo, "without permission")
			return
		}
		r.at.Options["io-timeout"] = "1"
		wrong := backup.Location{URL: r.at.URL, Key: r.at.Key, Options: r.s3.Options()}
		wrong.Options["s3-key-secret"] = "wrong-secret"
		checkFailures(r.open(wrong), "with wrong credentials")

		commands := r.install()
		r.s3.Freeze()
		defer r.s3.Thaw()
		checkFailures(r.open(r.at), "while the server hangs")
		segments, _ := filepath.Glob(filepath.Join(r.dataDir, "pg_wal", "0*"))
		segment := filepath.Base(segments[0])
		for command, want := range map[string]int{commands.Archive: 1, commands.Restore: 2} {
			began := time.Now()
			status, out := r.shell(command, segment, "pg_wal/"+segment)
			r.Logf("%s failed after %v", command, time.Since(began))
			if status != want || time.Since(began) > 30*time.Second {
				r.Errorf("%s exited with status %d after %v: %s", command, status, time.Since(began), out)
			}
		}
	})
}

func TestBackupLabelsDoNotDependOnTheZone(t *testing.T) {
	forEachVersion(t, func(t *testing.T, program string) {
		t.Setenv("TZ", "WEST+8")
		r := newRig(t, program, nil)
		r.startCluster()
		b := r.backup(true)
		if at, err := time.Parse("20060102-150405F", b.Label); err != nil || at.Sub(b.StartedAt).Abs() > time.Minute {
			t.Errorf("the label %s is not the start of the backup in UTC, %v", b.Label, b.StartedAt)
		}
		_, err := r.repo.execute(r.ctx, backrest.Invocation{Args: []string{"backup", stanzaOption, "--type=diff"}, Env: []string{"TZ=EAST-9"}})
		r.must(err)
		if b := r.backup(false); b.Label != r.catalog().Backups[2].Label {
			t.Errorf("the backup %s does not follow the one from the east", b.Label)
		}
	})
}
