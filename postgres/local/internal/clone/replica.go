package clone

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// prepareAsReplica prepares a restored backup to start as a replica. It rejects data of another cluster or major version,
// and a backup that is not on the source's timeline history. restore is the restore_command for WAL that the source no
// longer has; if it is empty, the settings apply.
//
// Without a source, the directory is treated like any other restored backup; see datadir.PendingRecovery.
func (cl *Cloner) prepareAsReplica(ctx context.Context, dir string, from postgres.Source, restore string) error {
	c, err := datadir.ReadFullControl(dir)
	if err != nil {
		return fmt.Errorf("the replica creation method did not produce a valid data directory: %w", err)
	}
	switch {
	case c.CatalogMajor != cl.programs.Major():
		return fmt.Errorf("%w: the backup is from PostgreSQL %d, but the binaries are version %d", postgres.ErrMajor,
			c.CatalogMajor, cl.programs.Major())
	case from.SystemID != "" && c.SystemID != from.SystemID:
		return fmt.Errorf("%w: the backup has system identifier %s, but the cluster has %s", postgres.ErrSystemID, c.SystemID,
			from.SystemID)
	}
	kept := datadir.PendingRecovery{Recovery: map[string]string{}, Replica: from.Host != ""}
	if restore != "" {
		kept.Recovery["restore_command"] = restore
	}
	if kept.Replica {
		if err := cl.checkBackupOnSourceHistory(ctx, dir, c, from, restore); err != nil {
			return err
		}
	}
	if err := (&datadir.Dir{Path: dir}).SavePendingRecovery(kept); err != nil {
		return err
	}
	return errors.Join(atomicfile.Sync(dir), datadir.RestrictPermissions(dir))
}

// checkBackupOnSourceHistory checks that a backup is on the source's timeline history. It also fetches the history file
// of the backup's timeline, which backups rarely contain and later comparisons need.
//
// If the source became unreachable during the restore, the data is kept. It is compared with the next leader before it
// follows, and the history file comes from the archive.
func (cl *Cloner) checkBackupOnSourceHistory(ctx context.Context, dir string, c datadir.Control, from postgres.Source, restore string) error {
	name := c.Checkpoint.Timeline.HistoryFileName()
	path := filepath.Join(dir, "pg_wal", name)
	known := c.Checkpoint.Timeline == 1 || fsutil.Exists(path)
	line, err := cl.remote.Identify(ctx, from)
	if err != nil && ctx.Err() == nil && !errors.Is(err, postgres.ErrMajor) && (known || restore != "") {
		cl.log.WarnContext(ctx, "source became unreachable during the restore; keeping the restored data without checking its timeline",
			"source", from.Name, "error", err)
		if known {
			return nil
		}
		restore = strings.ReplaceAll(restore, cl.dir.Path, dir) // the data is still in the staging directory
		return cl.programs.RunShell(ctx, dir, restore, "%p", path, "%f", name, "%r", name)
	}
	if err != nil {
		return err
	}
	if c.SystemID != line.SystemID {
		return fmt.Errorf("%w: the backup has system identifier %s, but %s has %s", postgres.ErrSystemID, c.SystemID, from.Name,
			line.SystemID)
	}
	if !line.History.Contains(c.Checkpoint) {
		return fmt.Errorf("the backup's checkpoint at %v is not in the timeline history of %s: "+
			"use a backup taken after the leader changed",
			c.Checkpoint, from.Name)
	}
	if known {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := cl.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Replication, Replication: true})
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	row, err := pgsql.QueryReplicationRow(ctx, conn, fmt.Sprintf("TIMELINE_HISTORY %d", c.Checkpoint.Timeline), 2)
	if err != nil {
		return err
	}
	_, err = atomicfile.WriteIfChanged(path, row[1], cl.dir.FileMode())
	return err
}
