package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/wal"
)

// conflictingTimeline computes postgres.TimelineInfo.ConflictingTimeline. The first record of a timeline identifies its promotion:
// it contains a timestamp, which the checksum in its header covers. So it compares that header for the newest
// timeline that starts at the same position in both histories. The result is unknown if either server has removed that
// WAL.
func (in *Inspector) conflictingTimeline(ctx context.Context, from postgres.Source, remote wal.History) (wal.Timeline, error) {
	c, err := datadir.ReadFullControl(in.dir.Path)
	if err != nil {
		return 0, nil // there is nothing to compare
	}
	mine, all := c.TimelineHistory, append(slices.Clone(remote.Switches), wal.Switch{Timeline: remote.Tip})
	for _, tl := range slices.Backward(all) {
		begin, here := mine.StartLSN(tl.Timeline)
		if !here || begin == 0 || remote.BranchPoint(tl.Timeline) != mine.BranchPoint(tl.Timeline) {
			continue
		}
		if mine.PromotionID(tl.Timeline) != "" || remote.PromotionID(tl.Timeline) != "" {
			return 0, nil // The caller can compare the promotion IDs in the histories instead.
		}
		at := matchedTimelineStart{host: from.Host, port: from.Port, start: wal.Position{Timeline: tl.Timeline, LSN: begin}}
		if last := in.lastMatch.Load(); last != nil && *last == at {
			return 0, nil
		}
		same, err := in.timelineStartMatches(ctx, from, at.start, c.SegmentSize)
		// Some tools restore and promote every member separately, which gives each its own timeline of the same number.
		// If this server is a former primary that still has the start of a restored timeline and the source does not,
		// it has probably created that timeline itself, so report a conflict.
		mayHaveRestored := c.State == postgres.ControlShutDown && mine.Restored == tl.Timeline
		switch {
		case mayHaveRestored && errors.Is(err, postgres.ErrWALRemoved):
			return tl.Timeline, nil
		case err != nil:
			return 0, err
		case !same:
			return tl.Timeline, nil
		}
		if from.Remote {
			// Cache the match, because a remote cluster, unlike a member, is queried continually.
			in.lastMatch.Store(&at)
		}
		return 0, nil
	}
	return 0, nil
}

// timelineStartMatches reports whether a timeline starts with the same record locally and on the source.
func (in *Inspector) timelineStartMatches(ctx context.Context, from postgres.Source, at wal.Position, segment uint64) (bool, error) {
	var first int
	at.LSN, first = recordHeaderRange(at.LSN, wal.LSN(segment))
	own, err := fsutil.ReadAt(in.dir.WALFile(at.Timeline.SegmentName(at.LSN, segment)),
		int64(uint64(at.LSN)%segment), first)
	if err != nil {
		return false, fmt.Errorf("read the start of timeline %d from local WAL: %w", at.Timeline, err)
	}
	other, err := in.fetchWALChunk(ctx, from, at)
	if err == nil && len(other) < first {
		err = fmt.Errorf("the source has not yet written the start of timeline %d", at.Timeline)
	}
	return err == nil && slices.Equal(own, other[:first]), err
}

// matchedTimelineStart identifies a timeline start that was found to match on another server.
type matchedTimelineStart struct {
	host  string
	port  int
	start wal.Position
}

// recordHeaderRange returns a range of WAL that includes the checksum of the record at the given position, which is the last field
// of its header (xlogrecord.h in the PostgreSQL source). The range lies within one page, and so within one segment file.
func recordHeaderRange(at, segmentSize wal.LSN) (start wal.LSN, length int) {
	remaining := wal.LSN(recordHeaderSize)
	if room := datadir.PageSize - at%datadir.PageSize; room < remaining {
		at += room
		remaining -= room
	}
	if at%datadir.PageSize == 0 {
		remaining += datadir.HeaderSizeOfPage(at, segmentSize)
	}
	return at, int(remaining)
}

const recordHeaderSize = 24
