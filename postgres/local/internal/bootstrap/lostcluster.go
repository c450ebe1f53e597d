package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// LostCluster is local.LostCluster, which documents it.
type LostCluster struct {
	Method         postgres.Method
	RestoreCommand string
	Recovery       backup.Recovery
	Timeline       wal.Timeline
	PromotionID    string
}

// RestoredCluster is local.RestoredCluster, which documents it.
type RestoredCluster struct {
	Fork                  wal.Position
	LastCommitAt          time.Time
	DisabledSubscriptions []string
}

// method returns the bootstrap method that restores the chosen backup, and keeps its system identifier.
func (l LostCluster) method() postgres.Method {
	section := map[string]any{"same_cluster": true, "options": []any{"set=" + l.Recovery.Backup.Label}}
	maps.Copy(section, l.Method.Section)
	return postgres.Method{Name: l.Method.Name, Section: section}
}

// CheckLostCluster implements local.Server.CheckLostCluster, which documents it.
func (b *Bootstrapper) CheckLostCluster(ctx context.Context, l LostCluster) error {
	return b.cloner.CheckRestoreWithBackRest(ctx, l.method())
}

// RestoreLostCluster implements local.Server.RestoreLostCluster, which documents it.
func (b *Bootstrapper) RestoreLostCluster(ctx context.Context, l LostCluster,
	progress func(postgres.Progress)) (result RestoredCluster, err error) {
	defer op.WrapError(&err, "restore backup "+l.Recovery.Backup.Label)
	if err := b.checkSafeToInitdb(); err != nil {
		return result, err
	}
	m := l.method()
	err = b.fillFromBackup(ctx, m, progress, func(ownConfig bool, progress func(postgres.Progress)) (clone.ExternalDirs, error) {
		_, external, err := b.cloner.RestoreWithBackRest(ctx, m, progress)
		if err == nil {
			result, err = b.recoverAlongBranch(ctx, l, ownConfig)
		}
		if err == nil {
			result.DisabledSubscriptions, err = b.resetPasswordsAndDisableSubscriptions(ctx)
		}
		return external, err
	})
	return result, err
}

// recoverAlongBranch recovers the backup in the data directory, and returns where and when the recovery has ended.
func (b *Bootstrapper) recoverAlongBranch(ctx context.Context, l LostCluster, ownConfig bool) (result RestoredCluster, err error) {
	c, err := datadir.ReadFullControl(b.dir.Path)
	if err != nil {
		return result, err
	}
	history, err := b.installHistory(l)
	if err != nil {
		return result, err
	}
	// ALTER SYSTEM would override the settings that keep the restored cluster from archiving.
	set := pgconf.ReadAutoConf(b.dir.Path)
	maps.DeleteFunc(set, func(name, _ string) bool { return strings.HasPrefix(name, "archive_") })
	if _, err := atomicfile.WriteIfChanged(b.dir.Join("postgresql.auto.conf"), []byte(pgconf.FormatAutoConf(set)), b.dir.FileMode()); err != nil {
		return result, err
	}
	parameters := targetParameters(l.Recovery.Target)
	hasTarget := len(parameters) > 0
	parameters["recovery_target_timeline"] = fmt.Sprint(uint32(history.Tip))
	parameters["restore_command"] = restrictToHistory(l.RestoreCommand, history, c.Redo, c.SegmentSize)
	if result.LastCommitAt, err = b.recoverBackupAsNewCluster(ctx, l.method(), ownConfig, clone.Recovery{Parameters: parameters}); err != nil {
		return result, err
	}
	if err := timelines.LabelNextPromotion(b.dir, history.Tip, ""); err != nil {
		return result, err
	}
	restored, err := datadir.ReadTimelineHistory(b.dir.Path, l.Timeline)
	if err != nil {
		return result, err
	}
	result.Fork = restored.BranchPoint(l.Timeline)
	// PostgreSQL takes a damaged segment for the end of the WAL. The last record may continue in a segment that was never
	// archived, so the recovery need only get into the last one.
	if end := l.Recovery.ArchiveEnd; !hasTarget && result.Fork.LSN+wal.LSN(c.SegmentSize) < end {
		return result, fmt.Errorf("the recovery ended at %v, but the archive continues to %v, so a WAL segment is probably damaged; "+
			"to accept the loss of the later commits, restore to an LSN before %[1]v", result.Fork.LSN, end)
	}
	return result, nil
}

// installHistory writes the history files of the branch to pg_wal, and makes the recovery end on the chosen timeline.
func (b *Bootstrapper) installHistory(l LostCluster) (history wal.History, err error) {
	if history, err = l.Recovery.Branch.History(); err != nil {
		return history, err
	}
	if files := l.Recovery.Branch.HistoryFiles; len(files) > 0 {
		if err := timelines.InstallLeaderHistory(b.dir, files[len(files)-1], false); err != nil {
			return history, err
		}
	}
	for tl := history.Tip + 1; tl < l.Timeline; tl++ {
		if err := timelines.SkipTimelineNumber(b.dir, tl); err != nil {
			return history, err
		}
	}
	return history, timelines.LabelNextPromotion(b.dir, history.Tip, l.PromotionID)
}

// targetParameters returns the recovery parameters for a target. There are none for the end of the archive.
func targetParameters(t backup.Target) map[string]string {
	switch {
	case !t.Time.IsZero(): // PostgreSQL does not accept the suffix Z.
		return map[string]string{"recovery_target_time": t.Time.UTC().Format("2006-01-02 15:04:05.999999-07")}
	case t.LSN != 0:
		return map[string]string{"recovery_target_lsn": t.LSN.String(), "recovery_target_inclusive": "off"}
	case t.XID != 0:
		return map[string]string{"recovery_target_xid": strconv.FormatUint(t.XID, 10), "recovery_target_inclusive": "off"}
	case t.Name != "":
		return map[string]string{"recovery_target_name": t.Name}
	}
	return map[string]string{}
}

// restrictToHistory returns a restore_command that cannot lead a recovery from start away from history.
//
// It hides the archive's history files, which any server may have written, so that PostgreSQL reads those in pg_wal. It also
// hides the segments in which timelines end. If the next timeline's copy of one is not archived, PostgreSQL would fall back to
// it, and go on to replay WAL that the cluster has abandoned.
func restrictToHistory(command string, history wal.History, start wal.LSN, segmentSize uint64) string {
	hidden := []string{"*.history"}
	for _, ended := range history.Switches {
		if ended.LSN >= start {
			hidden = append(hidden, wal.SegmentName(ended.Timeline, ended.LSN, segmentSize))
		}
	}
	return fmt.Sprintf("case %%f in %s) exit 1;; esac; %s", strings.Join(hidden, "|"), command)
}

// resetPasswordsAndDisableSubscriptions gives the cluster's other accounts their configured passwords, and returns the
// subscriptions that were enabled. Those would consume changes meant for the original cluster, if that still exists. If it
// does not, they would silently skip the changes that it has confirmed but not archived.
func (b *Bootstrapper) resetPasswordsAndDisableSubscriptions(ctx context.Context) ([]string, error) {
	var sql strings.Builder
	for _, account := range []pgclient.Account{pgclient.Replication, pgclient.Rewind} {
		if a := b.client.WorkingCredentials(account); a.Password != "" {
			fmt.Fprintf(&sql, "ALTER ROLE %s PASSWORD %s;\n", pgsql.QuoteIdent(a.Username), pgsql.QuoteLiteral(a.Password))
		}
	}
	list, remove, err := b.dir.CreateSecretFile("")
	if err != nil {
		return nil, err
	}
	defer remove()
	fmt.Fprintf(&sql, "COPY (UPDATE pg_catalog.pg_subscription SET subenabled = false WHERE subenabled RETURNING subname) TO %s;\n",
		pgsql.QuoteLiteral(list))
	if err := b.runInSingleUserMode(ctx, sql.String()); err != nil {
		return nil, fmt.Errorf("set the passwords and disable the subscriptions: %w", err)
	}
	text, err := os.ReadFile(list)
	names := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	slices.Sort(names)
	return names, err
}
