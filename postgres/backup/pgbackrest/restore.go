package pgbackrest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres/backup"
)

// Restore implements backup.Repository.
func (r *repository) Restore(ctx context.Context, o backup.RestoreOptions) error {
	if !filepath.IsAbs(o.DataDir) {
		return fmt.Errorf("DataDir (%q) must be an absolute path", o.DataDir)
	}
	b, err := r.findBackup(ctx, o.Label)
	if err == nil && b.BlockIncremental {
		err = r.CheckBlockIncremental()
	}
	if err != nil {
		return err
	}
	tablespaces, err := r.tablespaceOptions(ctx, o)
	if err != nil {
		return err
	}
	err = r.withTempDir(func(dir string) error {
		// A restore deletes the spool directory, and takes a lock that would exclude other restores.
		args := []string{"restore", stanzaOption, "--set=" + o.Label, "--pg1-path=" + o.DataDir, "--type=none",
			"--spool-path=" + dir, "--lock-path=" + dir, "--log-level-console=detail"}
		_, err := r.execute(ctx, backrest.Invocation{Args: append(args, tablespaces...), LowPriority: o.LowPriority,
			OnLine: backrest.NewProgressParser(o.Progress)})
		return backrest.WrapDamage(err)
	})
	if err != nil {
		return err
	}
	// pgBackRest 2.45 creates this file in spite of --type=none.
	if err := os.Remove(filepath.Join(o.DataDir, "recovery.signal")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// tablespaceOptions maps every tablespace of the backup. pgBackRest would otherwise restore it to its original directory, which
// the member's server uses.
func (r *repository) tablespaceOptions(ctx context.Context, o backup.RestoreOptions) ([]string, error) {
	oids, err := r.readTablespaces(ctx, o.Label)
	if err != nil {
		return nil, err
	}
	var args []string
	for _, oid := range oids {
		dir, isMapped := o.Tablespaces[oid]
		if !isMapped {
			dir = filepath.Join(o.TablespaceDir, fmt.Sprint(oid))
		}
		if !filepath.IsAbs(dir) {
			return nil, fmt.Errorf("the backup has the tablespace %d: set TablespaceDir to an absolute path", oid)
		}
		args = append(args, fmt.Sprintf("--tablespace-map=%d=%s", oid, dir))
	}
	return args, nil
}
