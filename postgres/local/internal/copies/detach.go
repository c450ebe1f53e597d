package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Detached is a cleanly stopped copy that can replace the member's data directory.
//
// It has an empty standby.signal, and the configuration files of the backup, including postgresql.auto.conf. Its pg_wal ends
// exactly at Position, has no history file above that timeline, and is marked as archived. Started as a standby, it replays
// from its last restartpoint to Position and waits there. It needs no recovery target and no restore_command, and must not
// receive the WAL that follows Position on that timeline.
type Detached struct {
	feature.Copy
	// DataDir is on the file system of the member's data directory. If that cannot be renamed, DataDir is inside it.
	DataDir string
	// External maps the member's external directories (pg_wal and tablespaces) to the copy's, which are on the same file
	// systems. The links in DataDir point to the latter.
	External map[string]string
}

// Detach stops a copy of feature.PurposeReplace for good, and returns its directories. It can be repeated, also by a
// later process.
func (c *Copier) Detach(ctx context.Context, id string) (d Detached, err error) {
	defer fsutil.WrapError(&err, "detach copy "+id)
	err = c.withComplete(ctx, id, func(ctx context.Context, in *instance) error {
		if in.record.Purpose != feature.PurposeReplace {
			return errors.New("the copy is not laid out to replace the data directory")
		}
		d = Detached{Copy: in.record.Copy, DataDir: in.dataDir(), External: in.record.External}
		if in.isDetached.Load() {
			return nil
		}
		if err := c.stopCleanly(ctx, in); err != nil {
			return err
		}
		if err := in.prepareForMember(); err != nil {
			return err
		}
		detached := in.record
		detached.Detached = true
		err := in.saveRecord(detached)
		in.isDetached.Store(err == nil)
		return cmp.Or(err, context.Cause(in.lifetime))
	})
	return d, err
}

// stopCleanly performs a fast shutdown, which creates a restartpoint. It first recovers a copy that has crashed.
func (c *Copier) stopCleanly(ctx context.Context, in *instance) error {
	if in.isRunning() || checkShutDown(in) != nil {
		if err := c.ensureReady(ctx, in); err != nil {
			return err
		}
		if err := in.server.Load().shutDown(ctx); err != nil {
			return err
		}
	}
	return checkShutDown(in)
}

func checkShutDown(in *instance) error {
	control, err := datadir.ReadControl(in.dataDir())
	if err == nil && control.State != postgres.ControlShutDownInRecovery {
		return fmt.Errorf("the copy is in the state %q instead of %q", control.State, postgres.ControlShutDownInRecovery)
	}
	return err
}

// prepareForMember undoes what isolates the data directory of a stopped copy. It can be repeated.
func (in *instance) prepareForMember() error {
	entries, err := os.ReadDir(in.walDir())
	if err != nil {
		return err
	}
	statusDir := filepath.Join(in.walDir(), "archive_status")
	for _, e := range entries {
		timeline, isHistory := wal.ParseHistoryFileName(e.Name())
		switch {
		case isHistory && timeline > in.record.Position.Timeline:
			err = errors.Join(err, os.Remove(filepath.Join(in.walDir(), e.Name())))
		case isHistory || segmentNamePattern.MatchString(e.Name()):
			// The last segment is truncated, and must not be archived in place of the complete one.
			err = errors.Join(err, os.WriteFile(filepath.Join(statusDir, e.Name()+".done"), nil, 0o600))
		}
	}
	autoConf, readErr := os.ReadFile(in.savedAutoConf())
	if err := errors.Join(err, readErr); err != nil {
		return err
	}
	mode := (&datadir.Dir{Path: in.dataDir()}).FileMode()
	return errors.Join(atomicfile.Sync(statusDir), atomicfile.Sync(in.walDir()), atomicfile.Remove(filepath.Join(in.dataDir(), "postmaster.opts")),
		atomicfile.Write(filepath.Join(in.dataDir(), autoConfName), autoConf, mode))
}
