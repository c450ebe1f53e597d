package pgwal

import (
	"encoding/json"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/wal"
)

// flushedFile is the file in the state directory that holds a WAL position which the server has flushed as a primary.
// If the WAL later ends before that position, flushed WAL has been lost. The position only tells CheckPagesNotAheadOfWAL
// when to scan the data files, so a value that is too high costs time, but never causes sound data to be reported as
// damaged.
const flushedFile = "wal-flushed.json"

// flushedSaveInterval is the least time between two writes of flushedFile.
const flushedSaveInterval = time.Second

// flushPositionSaver is the state of RecordFlushPosition.
type flushPositionSaver struct {
	sem     chan struct{} // semaphore, held during a write; it guards the other fields
	saved   wal.Position
	savedAt time.Time
}

// RecordFlushPosition saves the flush position of the running primary for CheckPagesNotAheadOfWAL. It never waits for the
// disk, and skips positions that arrive in quick succession. It is safe for concurrent use.
func (w *Files) RecordFlushPosition(at wal.Position) {
	s := &w.flushed
	select {
	case s.sem <- struct{}{}:
	default:
		return
	}
	if at == s.saved || time.Since(s.savedAt) < flushedSaveInterval {
		<-s.sem
		return
	}
	go func() {
		defer func() { <-s.sem }()
		s.savedAt = time.Now()
		if err := w.saveFlushPosition(at); err != nil {
			w.log.Debug("failed to record the flush position", "error", err)
			return
		}
		s.saved = at
	}()
}

// AwaitFlushPositionSaved waits up to a second for a write that RecordFlushPosition has begun.
func (w *Files) AwaitFlushPositionSaved() {
	select {
	case w.flushed.sem <- struct{}{}:
		<-w.flushed.sem
	case <-time.After(time.Second):
	}
}

func (w *Files) flushPositionPath() string { return filepath.Join(w.dir.StateDir, flushedFile) }

func (w *Files) saveFlushPosition(at wal.Position) error {
	content, err := json.Marshal(at)
	if err == nil {
		_, err = atomicfile.WriteIfChanged(w.flushPositionPath(), content, 0o600)
	}
	return err
}

// loadFlushPosition returns the saved position, or the zero Position if there is none.
func (w *Files) loadFlushPosition() wal.Position {
	var at wal.Position
	if text, _ := w.dir.ReadMarker(flushedFile); json.Unmarshal([]byte(text), &at) != nil {
		return wal.Position{}
	}
	return at
}
