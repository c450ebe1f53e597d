package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// LostClusterRestorer implements feature.LostClusterRestorer.
type LostClusterRestorer struct {
	*Bootstrapper
	// Recover is copies.Copier.RecoverDataDir.
	Recover func(ctx context.Context, repo backup.Repository, r backup.Recovery, next wal.Timeline) (feature.Copy, error)
}

// restoreMethod returns the bootstrap method that restores the chosen backup, and keeps its system identifier.
func restoreMethod(l feature.LostCluster) postgres.Method {
	section := map[string]any{"same_cluster": true, "options": []any{"set=" + l.Recovery.Backup.Label}}
	maps.Copy(section, l.Method.Section)
	return postgres.Method{Name: l.Method.Name, Section: section}
}

// CheckLostCluster implements feature.LostClusterRestorer.
func (b LostClusterRestorer) CheckLostCluster(ctx context.Context, l feature.LostCluster) error {
	return b.cloner.CheckRestoreWithBackRest(ctx, restoreMethod(l))
}

// RestoreLostCluster implements feature.LostClusterRestorer.
func (b LostClusterRestorer) RestoreLostCluster(ctx context.Context, l feature.LostCluster,
	progress func(postgres.Progress)) (result feature.RestoredCluster, err error) {
	defer fsutil.WrapError(&err, "restore backup "+l.Recovery.Backup.Label)
	if err := b.checkSafeToInitdb(); err != nil {
		return result, err
	}
	m := restoreMethod(l)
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

// recoverAlongBranch recovers the backup in the data directory like a restored copy, and promotes it.
func (b LostClusterRestorer) recoverAlongBranch(ctx context.Context, l feature.LostCluster, ownConfig bool) (feature.RestoredCluster, error) {
	// ALTER SYSTEM would override the settings that keep the restored cluster from archiving.
	set := pgconf.ReadAutoConf(b.dir.Path)
	maps.DeleteFunc(set, func(name, _ string) bool { return strings.HasPrefix(name, "archive_") })
	if _, err := atomicfile.WriteIfChanged(b.dir.Join("postgresql.auto.conf"), []byte(pgconf.FormatAutoConf(set)), b.dir.FileMode()); err != nil {
		return feature.RestoredCluster{}, err
	}
	recovered, err := b.Recover(ctx, l.Repository, l.Recovery, l.Timeline)
	if err != nil {
		return feature.RestoredCluster{}, err
	}
	from := recovered.Position.Timeline
	if err := timelines.LabelNextPromotion(b.dir, from, l.PromotionID); err != nil {
		return feature.RestoredCluster{}, err
	}
	// The WAL in pg_wal ends at the target, so the server needs neither a target nor an archive.
	promotion := clone.Recovery{Parameters: map[string]string{"recovery_target_timeline": fmt.Sprint(uint32(from))}}
	if err := b.recoverBackupAsNewCluster(ctx, restoreMethod(l), ownConfig, promotion); err != nil {
		return feature.RestoredCluster{}, err
	}
	// The mark tells the backups that the original's later commits are on an abandoned branch, which they keep restorable.
	if l.Recovery.Target != (backup.Target{}) {
		if err := timelines.MarkAsRestored(b.dir, l.Timeline); err != nil {
			return feature.RestoredCluster{}, err
		}
	}
	history, err := datadir.ReadTimelineHistory(b.dir.Path, l.Timeline)
	if err != nil {
		return feature.RestoredCluster{}, err
	}
	if fork := history.BranchPoint(l.Timeline); fork != recovered.Position {
		return feature.RestoredCluster{}, fmt.Errorf("timeline %d begins at %v, but the recovery had reached %v", l.Timeline, fork, recovered.Position)
	}
	result := feature.RestoredCluster{Fork: recovered.Position, LastCommitAt: recovered.LastCommitAt, Warning: recovered.Recovery.Warning}
	return result, timelines.LabelNextPromotion(b.dir, from, "")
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
