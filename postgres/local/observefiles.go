package local

import (
	"context"
	"encoding/json"
	"maps"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
)

// fileState is one observation of the data directory and the marker files.
type fileState struct {
	data       postgres.DataState
	problem    string // why data is unknown, invalid or interrupted
	control    datadir.Control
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
	links map[string]string // the content of datadir.LinksFile; nil until it is read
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
	s.cloner.CleanUpOnce()
	var seen fileState
	seen.data, seen.problem, seen.control = s.dir.State()
	if seen.data == postgres.DataReady {
		seen.missing = datadir.MissingParts(s.cfg.DataDir, seen.control)
	}
	if seen.data == postgres.DataReady && seen.missing == "" {
		s.recordLinks()
	}
	seen.pid, _ = pgproc.ReadPID(s.cfg.DataDir)
	seen.control.PostmasterPIDNow = seen.pid.PID
	seen.disks = s.dir.Disks(seen.control.SegmentSize)
	s.serverLog.Maintain()
	if !pgproc.IsPostmaster(seen.pid.PID, s.cfg.DataDir) {
		seen.exitReason = s.serverLog.ExitReason()
	}
	return seen
}

// recordLinks updates datadir.LinksFile from a complete data directory. Only readFiles calls it, one call at a time.
func (s *Server) recordLinks() {
	links := datadir.ExternalLinks(s.cfg.DataDir)
	if s.files.links == nil {
		s.files.links = s.dir.RecordedLinks()
	}
	// A data directory that is being deleted must not erase the record.
	intact := fsutil.Exists(s.dir.Join("pg_wal")) && fsutil.Exists(s.dir.Join("pg_tblspc"))
	if maps.Equal(links, s.files.links) || !intact {
		return
	}
	content, _ := json.Marshal(links)
	if err := s.dir.WriteStateFile(datadir.LinksFile, content); err != nil {
		s.log.Debug("failed to record the external directories", "error", err)
		return
	}
	s.files.links = links
}
