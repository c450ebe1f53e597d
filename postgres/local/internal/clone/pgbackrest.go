package clone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// checkSpaceForBackup checks the free space for a backup. It skips backups with tablespaces, because pgBackRest does not
// report how much of the size is theirs.
func (cl *Cloner) checkSpaceForBackup(b backrest.Selection) error {
	if len(b.Tablespaces) > 0 {
		return nil
	}
	return cl.checkFreeSpace(uint64(b.Size), "the backup "+b.Label)
}

// cloneWithBackRest restores the newest backup into dir for a replica. The leader supplies only the WAL that the archive
// lacks.
func (cl *Cloner) cloneWithBackRest(ctx context.Context, m postgres.Method, from postgres.Source, dir string,
	progress func(postgres.Progress)) (ExternalDirs, error) {
	b, err := backrest.ParseMethod(m, cl.programs.MonitorRemoteProgram)
	if err != nil {
		return nil, err
	}
	var source postgres.TimelineInfo
	if from.Host != "" {
		source, _ = cl.remote.Identify(ctx, from) // prepareAsReplica deals with a source that is unreachable.
	}
	last, err := b.SelectBackup(ctx, source)
	if err != nil {
		return nil, err
	}
	if from.SystemID != "" && last.SystemID != from.SystemID {
		return nil, fmt.Errorf("%w: backup %s has system identifier %s, but the cluster has %s", postgres.ErrSystemID,
			last.Label, last.SystemID, from.SystemID)
	}
	if err := cl.checkSpaceForBackup(last); err != nil {
		return nil, err
	}
	spaces := cl.tablespacesOf(b, last)
	if waldir := cl.externalWALDir(); waldir != "" {
		spaces = append(spaces, externalDir{path: waldir})
	}
	external, err := cl.planExternalDirs(spaces, last.SystemID)
	if err == nil {
		err = external.RemoveStaging()
	}
	if err == nil {
		err = restoreBackup(ctx, b, last, dir, external, progress)
	}
	if err == nil {
		err = external.moveWALToExternalDir(dir)
	}
	if err == nil {
		err = cl.prepareAsReplica(ctx, dir, from, b.RestoreCommand(cl.dir.Path))
	}
	return external, err
}

// tablespacesOf returns the target directories of a backup's tablespaces.
func (cl *Cloner) tablespacesOf(b backrest.Method, last backrest.Selection) (spaces []externalDir) {
	all := b.Option("tablespace-map-all")
	for _, t := range last.Tablespaces {
		at := filepath.Clean(t.Destination)
		at = cmp.Or(cl.mappedTablespaceLocation(at), at)
		if all != "" {
			at = filepath.Join(all, t.Name)
		}
		at = filepath.Clean(cmp.Or(b.Option("tablespace-map="+t.Name), at))
		spaces = append(spaces, externalDir{path: at, basebackupOption: "--tablespace-map=" + t.Name + "="})
	}
	return spaces
}

// restoreBackup restores a backup into dir, and its tablespaces into their staging directories.
func restoreBackup(ctx context.Context, b backrest.Method, last backrest.Selection, dir string, external ExternalDirs,
	progress func(postgres.Progress)) error {
	var options []string
	for _, d := range external {
		if d.basebackupOption != "" {
			options = append(options, d.basebackupOption+d.stagingPath)
		}
	}
	err := b.Restore(ctx, last, dir, func(done, total int64) {
		// The size in the catalog is exact, unlike the total.
		share := float64(done) / float64(max(total, 1))
		progress(postgres.Progress{DoneBytes: uint64(share * float64(last.Size)), TotalBytes: uint64(last.Size)})
	}, options...)
	return addDiskFullAdvice(err, dir)
}

// moveWALToExternalDir moves pg_wal to the external WAL directory, if there is one.
func (o ExternalDirs) moveWALToExternalDir(dir string) error {
	for _, d := range o {
		if d.basebackupOption != "" {
			continue // a tablespace
		}
		if err := fsutil.MoveAndLink(filepath.Join(dir, "pg_wal"), d.stagingPath); err != nil {
			return err
		}
	}
	return nil
}

// restorePlan is a backup that fits into the data directory and its external directories.
type restorePlan struct {
	method   backrest.Method
	backup   backrest.Selection
	external ExternalDirs
}

func (cl *Cloner) planRestore(ctx context.Context, m postgres.Method) (p restorePlan, err error) {
	if p.method, err = backrest.ParseMethod(m, cl.programs.MonitorRemoteProgram); err != nil {
		return p, err
	}
	if p.backup, err = p.method.SelectBackup(ctx, postgres.TimelineInfo{}); err != nil {
		return p, err
	}
	if err := cl.checkSpaceForBackup(p.backup); err != nil {
		return p, err
	}
	p.external, err = cl.planExternalDirs(cl.tablespacesOf(p.method, p.backup), p.backup.SystemID)
	return p, err
}

// CheckRestoreWithBackRest makes the checks of RestoreWithBackRest, and changes nothing.
func (cl *Cloner) CheckRestoreWithBackRest(ctx context.Context, m postgres.Method) error {
	_, err := cl.planRestore(ctx, m)
	return err
}

// Recovery says how to recover a restored backup.
type Recovery struct {
	// Parameters are the recovery parameters. If they are nil, only the WAL in the backup is replayed. Otherwise a new timeline
	// begins.
	Parameters map[string]string
	// LastSegment is the name of a WAL segment that the recovery must reach, or "".
	LastSegment string
}

// RestoreWithBackRest restores a pgBackRest backup into the data directory.
func (cl *Cloner) RestoreWithBackRest(ctx context.Context, m postgres.Method, progress func(postgres.Progress)) (Recovery, ExternalDirs, error) {
	p, err := cl.planRestore(ctx, m)
	if err == nil {
		err = errors.Join(p.external.RemoveStaging(), os.MkdirAll(cl.dir.Path, 0o700))
	}
	if err != nil {
		return Recovery{}, nil, err
	}
	r := Recovery{Parameters: p.method.Recovery}
	if !p.method.HasTarget() {
		r.LastSegment = p.backup.LastSegment
	}
	r.Parameters["restore_command"] = p.method.BootstrapRestoreCommand(cl.dir.Path)
	p.backup.Label = "" // pgBackRest selects the backup by the recovery target
	return r, p.external, restoreBackup(ctx, p.method, p.backup, cl.dir.Path, p.external, progress)
}
