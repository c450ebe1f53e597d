package pgwal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// divergenceReport is the content of report.json, which describes preserved WAL.
type divergenceReport struct {
	Member        string    `json:"member"`
	Cluster       string    `json:"cluster"`
	SystemID      string    `json:"system_identifier"`
	When          time.Time `json:"when"`
	ForkTimeline  uint32    `json:"fork_timeline"`
	Fork          string    `json:"fork"`
	EndTimeline   uint32    `json:"end_timeline"`
	End           string    `json:"end"`
	Bytes         uint64    `json:"bytes"`
	Segments      []string  `json:"segments"`
	Missing       []string  `json:"missing,omitempty"` // recycled before they could be saved
	DataDirectory string    `json:"data_directory"`
}

// PreserveDiverged implements local.Server.PreserveDivergedWAL, which documents it.
func (w *Files) PreserveDiverged(ctx context.Context, fork, end wal.Position) (loss postgres.DivergedWAL, err error) {
	defer fsutil.WrapError(&err, "preserve diverged WAL")
	loss = postgres.DivergedWAL{Fork: fork, End: end}
	if end.LSN <= fork.LSN {
		return loss, nil
	}
	loss.Bytes = uint64(end.LSN - fork.LSN)
	c, err := datadir.ReadFullControl(w.dir.Path)
	if err != nil {
		return loss, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	root := filepath.Join(w.dir.StateDir, "diverged")
	if err := os.MkdirAll(root, 0o700); err != nil {
		return loss, err
	}
	rep := divergenceReport{
		Member: w.cfg.Name, Cluster: w.cfg.Scope, SystemID: c.SystemID, When: time.Now().UTC(), Bytes: loss.Bytes,
		DataDirectory: w.dir.Path,
		ForkTimeline:  uint32(fork.Timeline), Fork: fork.LSN.String(), EndTimeline: uint32(end.Timeline),
		End: end.LSN.String(),
	}
	if dir, earlier, found := findMatchingReport(root, rep); found {
		loss.SavedTo, loss.Segments = dir, earlier.Segments
		return loss, nil
	}
	rep.Segments, rep.Missing, err = w.listDivergedFiles(c, fork, end)
	if err != nil {
		return loss, err
	}
	name := rep.When.Format("20060102T150405.000Z") + "-" + strings.ReplaceAll(rep.Fork, "/", "_")
	if err := w.saveDivergedWAL(ctx, root, name, rep); err != nil {
		return loss, err
	}
	loss.SavedTo, loss.Segments = filepath.Join(root, name), rep.Segments
	w.log.WarnContext(ctx, "preserved diverged WAL that the leader does not have", "directory", loss.SavedTo, "bytes",
		loss.Bytes,
		"fork", rep.Fork, "end", rep.End, "timeline", rep.EndTimeline, "missing_files", len(rep.Missing))
	return loss, nil
}

// findMatchingReport looks for a directory that already holds the same WAL.
func findMatchingReport(root string, want divergenceReport) (dir string, found divergenceReport, ok bool) {
	paths, _ := filepath.Glob(filepath.Join(fsutil.GlobEscape(root), "*", "report.json"))
	for _, path := range paths {
		if fsutil.ReadJSON(path, &found) != nil {
			continue
		}
		if found.SystemID == want.SystemID && found.ForkTimeline == want.ForkTimeline && found.Fork == want.Fork &&
			found.EndTimeline == want.EndTimeline && found.End == want.End {
			return filepath.Dir(path), found, true
		}
	}
	return "", divergenceReport{}, false
}

// listDivergedFiles lists the WAL segments from fork to end on all timelines in between, and the history files of the
// timelines after the fork.
func (w *Files) listDivergedFiles(c datadir.Control, fork, end wal.Position) (files, missing []string, err error) {
	have, err := w.dir.ListWALSegments(c.SegmentSize)
	if err != nil {
		return nil, nil, err
	}
	first, last := uint64(fork.LSN)/c.SegmentSize, uint64(end.LSN-1)/c.SegmentSize
	for n := first; n <= last; n++ {
		found := false
		for t := fork.Timeline; t <= max(end.Timeline, fork.Timeline); t++ {
			if have[t][n] {
				files = append(files, t.SegmentName(wal.LSN(n*c.SegmentSize), c.SegmentSize))
				found = true
			}
		}
		if !found {
			missing = append(missing, end.Timeline.SegmentName(wal.LSN(n*c.SegmentSize), c.SegmentSize))
		}
	}
	for t := fork.Timeline + 1; t <= end.Timeline; t++ {
		if name := t.HistoryFileName(); fsutil.Exists(w.dir.WALFile(name)) {
			files = append(files, name)
		}
	}
	return files, missing, nil
}

// saveDivergedWAL copies the files and the report to a temporary directory, and renames it once everything is durable.
func (w *Files) saveDivergedWAL(ctx context.Context, root, name string, rep divergenceReport) (err error) {
	temp, err := os.MkdirTemp(root, ".unfinished-")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(temp))
		}
	}()
	for _, file := range rep.Segments {
		if err := ctx.Err(); err != nil {
			return err
		}
		to := filepath.Join(temp, file)
		if err := errors.Join(fsutil.CopyFile(to, w.dir.WALFile(file)), atomicfile.Sync(to)); err != nil {
			return err
		}
	}
	data, err := json.MarshalIndent(rep, "", "  ")
	if err != nil {
		return err
	}
	if _, err := atomicfile.WriteIfChanged(filepath.Join(temp, "report.json"), append(data, '\n'), 0o600); err != nil {
		return err
	}
	if err := os.Rename(temp, filepath.Join(root, name)); err != nil {
		return err
	}
	return atomicfile.Sync(root)
}
