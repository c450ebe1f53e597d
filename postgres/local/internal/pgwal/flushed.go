package pgwal

import (
	"encoding/json"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/internal/atomicfile"
	"github.com/pgregent/pgregent/postgres/wal"
)

// flushedFile is the file in the state directory that holds a WAL position which the server has flushed as a primary.
// If the WAL later ends before that position, flushed WAL has been lost. The position only tells CheckPages when to
// scan the data files, so a value that is too high costs time, but never causes sound data to be reported as damaged.
const flushedFile = "wal-flushed.json"

// flushedSaveInterval is the least time between two writes of flushedFile.
const flushedSaveInterval = time.Second

// flushedSaver is the state of RecordFlushed.
type flushedSaver struct {
	sem     chan struct{} // semaphore, held during a write; it guards the other fields
	saved   wal.Position
	savedAt time.Time
}

// RecordFlushed saves the flush position of the running primary for CheckPages. It never waits for the disk, and skips
// positions that arrive in quick succession. It is safe for concurrent use.
func (w *Files) RecordFlushed(at wal.Position) {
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
		if err := w.saveFlushed(at); err != nil {
			w.log.Debug("failed to record the flush position", "error", err)
			return
		}
		s.saved = at
	}()
}

// AwaitRecorded waits up to a second for a write that RecordFlushed has begun.
func (w *Files) AwaitRecorded() {
	select {
	case w.flushed.sem <- struct{}{}:
		<-w.flushed.sem
	case <-time.After(time.Second):
	}
}

func (w *Files) flushedPath() string { return filepath.Join(w.dir.StateDir, flushedFile) }

func (w *Files) saveFlushed(at wal.Position) error {
	content, err := json.Marshal(at)
	if err == nil {
		_, err = atomicfile.Update(w.flushedPath(), content, 0o600)
	}
	return err
}

// loadFlushed returns the saved position, or the zero Position if there is none.
func (w *Files) loadFlushed() wal.Position {
	var at wal.Position
	if text, _ := w.dir.ReadMarker(flushedFile); json.Unmarshal([]byte(text), &at) != nil {
		return wal.Position{}
	}
	return at
}
