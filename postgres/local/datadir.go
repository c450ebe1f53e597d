package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/wal"
)

// fileState is one observation of the data directory and the marker files.
type fileState struct {
	data       postgres.DataState
	problem    string // why data is unknown, invalid or interrupted
	control    control
	pid        pgproc.PIDFile
	exitReason string // why the server last exited
	disks      []postgres.Disk
	missing    string // see postgres.Status.Incomplete
}

// fileObserver reads the files in a separate goroutine, because a read from hung storage cannot be cancelled. The caller
// returns when its context ends. At most one read is outstanding.
type fileObserver struct {
	s     *Server
	sem   chan struct{}     // semaphore, held during a read
	links map[string]string // the content of linksFile; nil until it is read
}

// observe returns an observation that started after the call, or one with DataUnknown if ctx ends first.
func (f *fileObserver) observe(ctx context.Context) fileState {
	select {
	case f.sem <- struct{}{}:
		seen, ok := op.RunCancellable(ctx, func() fileState {
			defer func() { <-f.sem }()
			return f.s.readFiles()
		})
		if ok {
			return seen
		}
	case <-ctx.Done():
	}
	return fileState{data: postgres.DataUnknown,
		problem: "timed out reading the data directory; check its storage"}
}

// readFiles inspects the data directory, the marker files and postmaster.pid.
func (s *Server) readFiles() fileState {
	s.crashCleanup.Do(s.cleanUpAfterCrash)
	var seen fileState
	seen.data, seen.problem, seen.control = s.dataState()
	if seen.data == postgres.DataReady {
		seen.missing = missingParts(s.cfg.DataDir, seen.control)
	}
	if seen.data == postgres.DataReady && seen.missing == "" {
		s.recordLinks()
	}
	seen.pid, _ = pgproc.ReadPID(s.cfg.DataDir)
	seen.control.PostmasterPIDNow = seen.pid.PID
	seen.disks = s.disks(seen.control.segmentSize)
	s.serverLog.Maintain()
	if !pgproc.IsPostmaster(seen.pid.PID, s.cfg.DataDir) {
		seen.exitReason = s.serverLog.ExitReason()
	}
	return seen
}

// dataState returns the state of the data directory, the reason if it is unusable, and its pg_control.
func (s *Server) dataState() (postgres.DataState, string, control) {
	for name, what := range map[string]string{
		markRewind: "pg_rewind was interrupted; the data directory must be reinitialized",
		markClone:  "a base backup was interrupted; the data directory must be reinitialized",
		markInitdb: "initdb was interrupted and must be run again",
	} {
		// DataInterrupted gets the data replaced, so it requires a marker that is known to exist. Lstat also works
		// when the process is out of file descriptors.
		switch _, err := os.Lstat(filepath.Join(s.cfg.StateDir, name)); {
		case err == nil:
			c, _ := s.controlOf(s.cfg.DataDir)
			return postgres.DataInterrupted, what, c
		case !errors.Is(err, fs.ErrNotExist):
			return postgres.DataUnknown, fmt.Sprintf("the state directory cannot be read: %v", err), control{}
		}
	}
	c, err := s.controlOf(s.cfg.DataDir)
	if err == nil {
		return postgres.DataReady, "", c
	}
	empty, unread := fsutil.IsEmptyDir(s.cfg.DataDir)
	var pathErr *fs.PathError
	switch {
	case unread == nil && empty:
		return postgres.DataEmpty, "", control{}
	case unread == nil && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, errNotACluster)):
		return postgres.DataInvalid, fmt.Sprintf(
			"%s is not empty and is not a valid PostgreSQL data directory: %v", s.cfg.DataDir, err), control{}
	case unread != nil || errors.As(err, &pathErr):
		why := cmp.Or(unread, err)
		return postgres.DataUnknown, fmt.Sprintf("the data directory cannot be read: %v", why), control{}
	}
	return postgres.DataInvalid, err.Error(), control{}
}

var errNotACluster = errors.New("not a PostgreSQL data directory")

// controlOf reads pg_control and the other files that make up postgres.Control.
func (s *Server) controlOf(dir string) (control, error) {
	major, err := readMajor(dir)
	if err != nil {
		return control{}, err
	}
	c, err := readControl(dir)
	if err != nil {
		return control{}, err
	}
	c.CatalogMajor = major
	c.SignalStandby = fsutil.Exists(filepath.Join(dir, "standby.signal"))
	c.SignalRecovery = fsutil.Exists(filepath.Join(dir, "recovery.signal"))
	c.BackupLabel = fsutil.Exists(filepath.Join(dir, "backup_label"))
	c.Restore = restoreOf(dir, c)
	if c.BackupLabel && (c.Restore.Prepared || c.Checkpoint.LSN == noCheckpoint) {
		applyBackupLabel(dir, &c)
	}
	tip := max(c.Checkpoint.Timeline, c.MinRecovery.Timeline)
	if h, err := readHistory(dir, tip); err == nil {
		c.TimelineHistory = h
	}
	return c, nil
}

// readHistory reads a timeline's history from pg_wal. Timeline 1 has no history file. For any other, a missing file
// yields the zero History, which means unknown.
func readHistory(dir string, tip wal.Timeline) (wal.History, error) {
	if tip <= 1 {
		return wal.History{Tip: tip}, nil
	}
	data, err := os.ReadFile(filepath.Join(dir, "pg_wal", wal.HistoryName(tip)))
	if errors.Is(err, fs.ErrNotExist) {
		return wal.History{}, nil
	}
	if err != nil {
		return wal.History{}, err
	}
	return wal.ParseHistory(tip, data)
}
