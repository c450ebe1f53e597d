package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/walrecord"
	"github.com/pgregent/pgregent/postgres/wal"
)

// maxCommitSearch is how many bytes of a timeline are searched for its first commit, so that a bulk load cannot stall a probe.
const maxCommitSearch = 64 << 20

// conflictingTimeline computes postgres.TimelineInfo.ConflictingTimeline. It compares the WAL of the newest timeline that starts
// at the same position in both histories. The result is unknown if either server has removed that WAL.
func (in *Inspector) conflictingTimeline(ctx context.Context, from postgres.Source, info postgres.TimelineInfo) (wal.Timeline, error) {
	remote := info.History
	c, err := datadir.ReadFullControl(in.dir.Path)
	if err != nil {
		return 0, nil // there is nothing to compare
	}
	mine, all := c.TimelineHistory, append(slices.Clone(remote.Switches), wal.Switch{Timeline: remote.Tip, LSN: info.Position.LSN})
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
		end := tl.LSN
		if i := slices.IndexFunc(mine.Switches, func(s wal.Switch) bool { return s.Timeline == tl.Timeline }); i >= 0 {
			end = min(end, mine.Switches[i].LSN)
		}
		same, err := in.isSameTimeline(ctx, from, at.start, end, c.SegmentSize)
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

// isSameTimeline reports whether the local server and the source have the same WAL on a timeline that both have up to end at most.
//
// The header of a record has a checksum of its content. After a promotion, the first record holds a time in microseconds, which
// identifies the timeline. A restore ends with a checkpoint instead, whose time is in seconds, so that members that are restored
// side by side often write the same one. A later record must then match too.
func (in *Inspector) isSameTimeline(ctx context.Context, from postgres.Source, start wal.Position, end wal.LSN, segment uint64) (bool, error) {
	header, same, err := in.compareRecord(ctx, from, start, segment)
	if !same || walrecord.IsEndOfRecovery(header) {
		return same, err
	}
	if later := in.laterRecord(start, end, segment); later.LSN > start.LSN {
		_, same, err = in.compareRecord(ctx, from, later, segment)
	}
	return same, err
}

// laterRecord returns the position of the local record between start and end that best identifies the timeline. That is the first
// commit or abort, whose time is in microseconds, or else the last record. On a stopped server, the last record is the shutdown
// checkpoint. It holds the next transaction ID, so a source that has committed in the meantime cannot have written the same one.
func (in *Inspector) laterRecord(start wal.Position, end wal.LSN, segment uint64) wal.Position {
	reader := walrecord.NewReader(start.LSN, min(end, start.LSN+maxCommitSearch), segment, func(at wal.LSN) (string, error) {
		return in.dir.WALFile(start.Timeline.SegmentName(at, segment)), nil
	})
	last := start
	for record, err := reader.Next(); err == nil; record, err = reader.Next() { // An error marks the end of the local WAL.
		last.LSN = record.Start
		if record.Start >= start.LSN && record.IsCompletion() {
			break
		}
	}
	return last
}

// compareRecord returns the end of the header of the local record at a position, and whether the source has the same.
func (in *Inspector) compareRecord(ctx context.Context, from postgres.Source, at wal.Position, segment uint64) (own []byte, same bool, err error) {
	var length int
	at.LSN, length = recordHeaderRange(at.LSN, wal.LSN(segment))
	own, err = fsutil.ReadAt(in.dir.WALFile(at.Timeline.SegmentName(at.LSN, segment)), int64(uint64(at.LSN)%segment), length)
	if err != nil {
		return nil, false, fmt.Errorf("read the local WAL at %v: %w", at, err)
	}
	other, err := in.fetchWALChunk(ctx, from, at)
	if err == nil && len(other) < length {
		err = fmt.Errorf("the source has not yet written the WAL at %v", at)
	}
	return own, err == nil && slices.Equal(own, other[:length]), err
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
