package clone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/pg/backrest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// CheckClone implements local.Server.CheckClone, which documents it.
func (cl *Cloner) CheckClone(ctx context.Context, from postgres.Source) error {
	if err := cl.checkClonePreconditions(ctx, from); err != nil {
		return err
	}
	var all []error
	for _, m := range cloneMethodsFor(from) {
		err := cl.checkMethod(ctx, m, from)
		if err == nil {
			return nil
		}
		all = append(all, err)
	}
	return errors.Join(all...)
}

// checkClonePreconditions checks what every method needs: a matching source and writable directories.
func (cl *Cloner) checkClonePreconditions(ctx context.Context, from postgres.Source) error {
	if err := cl.dir.CheckNotUpgrading(); err != nil {
		return fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	if from.Host != "" {
		if err := cl.checkSourceSystemID(ctx, from); err != nil {
			return err
		}
		// A source that cannot be asked is not refused here: checkCopyComplete checks the result.
		if err := cl.remote.CheckTablespaces(ctx, from); errors.Is(err, postgres.ErrIncomplete) {
			return err
		}
	}
	for dir, what := range map[string]string{cl.dir.StateDir: "the state directory", cl.dir.Path: "the data directory"} {
		if !fsutil.IsWritable(fsutil.NearestExistingDir(dir)) {
			return fmt.Errorf("%s %s is not writable", what, dir)
		}
	}
	return nil
}

// checkMethod checks what one method needs. The space for pgBackRest is checked in cloneWithBackRest.
func (cl *Cloner) checkMethod(ctx context.Context, m postgres.Method, from postgres.Source) error {
	if m.Command() != "" {
		if err := cl.checkScript(m); err != nil || m.HasFlag("keep_data") {
			return err
		}
		return cl.checkSpaceForSource(ctx, from)
	}
	switch m.Name {
	case "pgbackrest":
		_, err := backrest.ParseMethod(m, nil)
		return err
	case "basebackup":
	default:
		return fmt.Errorf("unknown replica creation method %s", m.Name)
	}
	if _, err := exec.LookPath(cmp.Or(cl.programs.Paths()["pg_basebackup"], "pg_basebackup")); err != nil {
		return fmt.Errorf("cannot run pg_basebackup: %w", err)
	}
	if _, err := cl.externalDirsOf(ctx, from); err != nil {
		return err
	}
	return cl.checkSpaceForSource(ctx, from)
}

// checkSpaceForSource compares the size of the source's data directory with the local free space. It succeeds if the
// size cannot be queried.
func (cl *Cloner) checkSpaceForSource(ctx context.Context, from postgres.Source) error {
	if from.Host == "" {
		return nil
	}
	need, err := cl.sourceSize(ctx, from)
	if err != nil {
		cl.log.DebugContext(ctx, "failed to query the size of the source", "source", from.Name, "error", err)
		return nil
	}
	return cl.checkFreeSpace(need, "a copy of "+from.Name)
}

// sourceSize returns the size of the source's default tablespace in bytes. It omits pg_global, which is small and whose
// size the rewind user may not query.
func (cl *Cloner) sourceSize(ctx context.Context, from postgres.Source) (uint64, error) {
	text, err := cl.client.QuerySource(ctx, from, 2*time.Second, "SELECT pg_catalog.pg_tablespace_size('pg_default')::text")
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(text, 10, 63)
}

// checkFreeSpace checks the free space for a new data directory. An earlier copy counts as free, since it is deleted first.
func (cl *Cloner) checkFreeSpace(need uint64, what string) error {
	place := filepath.Dir(cl.dir.Path)
	if fsutil.IsUnmovable(cl.dir.Path) {
		place = cl.dir.Path
	}
	free, err := fsutil.FreeSpace(fsutil.NearestExistingDir(place))
	if err != nil || free >= need {
		return err
	}
	free += fsutil.TreeSize(cl.oldDataDir()) + fsutil.TreeSize(cl.dir.Join(InnerOldDir))
	if free < need {
		return fmt.Errorf("not enough disk space: %s needs %d MB, but %s has %d MB free; the existing data is kept until "+
			"the copy is complete", what, need>>20, place, free>>20)
	}
	return nil
}
