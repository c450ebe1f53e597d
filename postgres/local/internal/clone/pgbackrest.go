package clone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgbackrest"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// checkSpaceForBackup checks the free space for a backup. It skips backups with tablespaces, because pgBackRest does not
// report how much of the size is theirs.
func (cl *Cloner) checkSpaceForBackup(b pgbackrest.Backup) error {
	if len(b.Tablespaces) > 0 {
		return nil
	}
	return cl.checkFreeSpace(uint64(b.Size), "the backup "+b.Label)
}

// cloneWithBackRest restores the newest backup into dir for a replica. The leader supplies only the WAL that the archive
// lacks.
func (cl *Cloner) cloneWithBackRest(ctx context.Context, m postgres.Method, from postgres.Source, dir string,
	progress func(postgres.Progress)) (ExternalDirs, error) {
	b, err := pgbackrest.ParseMethod(m)
	if err != nil {
		return nil, err
	}
	var source postgres.TimelineInfo
	if from.Host != "" {
		source, _ = cl.remote.Identify(ctx, from) // prepareAsReplica deals with a source that is unreachable.
	}
	last, err := b.SelectBackup(ctx, cl.programs, cl.cfg.CopyStallTimeout, source)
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
		err = cl.restoreBackup(ctx, b, last, dir, external, progress, "--type=none")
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
func (cl *Cloner) tablespacesOf(b pgbackrest.Method, last pgbackrest.Backup) (spaces []externalDir) {
	all := programs.OptionValue(b.Options, "tablespace-map-all")
	for _, t := range last.Tablespaces {
		at := filepath.Clean(t.Destination)
		at = cmp.Or(cl.mappedTablespaceLocation(at), at)
		if all != "" {
			at = filepath.Join(all, t.Name)
		}
		at = filepath.Clean(cmp.Or(programs.OptionValue(b.Options, "tablespace-map="+t.Name), at))
		spaces = append(spaces, externalDir{path: at, basebackupOption: "--tablespace-map=" + t.Name + "="})
	}
	return spaces
}

// restoreBackup runs pgbackrest restore, which verifies the checksum of each file.
func (cl *Cloner) restoreBackup(ctx context.Context, b pgbackrest.Method, last pgbackrest.Backup, dir string, external ExternalDirs,
	progress func(postgres.Progress), more ...string) error {
	more = append(more, "--pg1-path="+dir, "--log-level-console=off", "--log-level-stderr=detail")
	for _, d := range external {
		if d.basebackupOption != "" {
			more = append(more, d.basebackupOption+d.stagingPath)
		}
	}
	if programs.OptionValue(b.Options, "set") == "" && last.Label != "" {
		more = append(more, "--set="+last.Label)
		if b.Repo == "" {
			more = append(more, "--repo="+strconv.Itoa(last.Repo))
		}
	}
	restored := regexp.MustCompile(`restore file .*, ([0-9.]+)%\)`)
	lines := func(line string) {
		if found := restored.FindStringSubmatch(line); found != nil {
			percent, _ := strconv.ParseFloat(found[1], 64)
			progress(postgres.Progress{DoneBytes: uint64(percent / 100 * float64(last.Size)),
				TotalBytes: uint64(last.Size)})
		}
	}
	_, err := cl.programs.Run(ctx, programs.Invocation{Program: "pgbackrest", Args: b.Args("restore", more...), IsUserProgram: true, OnStderrLine: lines,
		StallTimeout: cl.cfg.CopyStallTimeout})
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
	method   pgbackrest.Method
	backup   pgbackrest.Backup
	external ExternalDirs
}

func (cl *Cloner) planRestore(ctx context.Context, m postgres.Method) (p restorePlan, err error) {
	if p.method, err = pgbackrest.ParseMethod(m); err != nil {
		return p, err
	}
	if p.backup, err = p.method.SelectBackup(ctx, cl.programs, cl.cfg.CopyStallTimeout, postgres.TimelineInfo{}); err != nil {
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

// RestoreWithBackRest restores a pgBackRest backup into the data directory and returns its recovery parameters.
func (cl *Cloner) RestoreWithBackRest(ctx context.Context, m postgres.Method,
	progress func(postgres.Progress)) (map[string]string, ExternalDirs, error) {
	p, err := cl.planRestore(ctx, m)
	if err == nil {
		err = errors.Join(p.external.RemoveStaging(), os.MkdirAll(cl.dir.Path, 0o700))
	}
	if err != nil {
		return nil, nil, err
	}
	b := p.method
	p.backup.Label = "" // pgBackRest selects the backup by the recovery target
	b.Recovery["restore_command"] = b.RestoreCommand(cl.dir.Path)
	return b.Recovery, p.external, cl.restoreBackup(ctx, b, p.backup, cl.dir.Path, p.external, progress, b.RecoveryTargetOptions()...)
}
