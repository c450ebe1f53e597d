package journal

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/agent/component"
)

// fileRing stores events as JSON lines in a ring of files of bounded size. Writes are deferred and run in the
// background, outside of failovers, where an fsync would prolong the outage. A full or broken disk loses events and has
// no other effect.
type fileRing struct {
	disk component.Disk

	mu           sync.Mutex // readers run on any goroutine
	head         fileHeader
	lines        []byte // content of the current file
	previousFile []byte // the previous file, until it has been written
	saving       bool
	dirty        time.Duration // time of the oldest unwritten event; 0 if there is none
}

// fileHeader is the first line of a file.
type fileHeader struct {
	File      uint64    `json:"file"`           // sequence number, starting at 1
	Alive     time.Time `json:"alive,omitzero"` // last heartbeat; only in the current file
	CleanExit bool      `json:"over,omitempty"` // the agent exited gracefully
	recorderState
}

const (
	eventsFile     = "events.json" // the current file; older ones have a numeric suffix
	eventsFileSize = 32 << 10      // in bytes
	eventsFiles    = 32
)

// IsFile reports whether name is that of a file of the event log.
func IsFile(name string) bool { return strings.HasPrefix(name, eventsFile) }

func oldEvents(file uint64) string { return fmt.Sprintf("%s.%d", eventsFile, file%eventsFiles) }

// load returns a file's header and lines. The error wraps fs.ErrNotExist if the file does not exist.
func (j *fileRing) load(name string) (h fileHeader, lines []byte, err error) {
	b, err := j.disk.Load(name)
	if err != nil {
		return h, nil, err
	}
	first, lines, _ := bytes.Cut(b, []byte("\n"))
	if err := json.Unmarshal(first, &h); err != nil || h.File == 0 {
		return fileHeader{}, nil, fmt.Errorf("%s is corrupt: %w", name, err)
	}
	return h, lines, nil
}

// open continues the journal of the previous run. lost reports whether its current file is missing or unreadable. In
// that case since is the time of the last surviving event, or zero if there is none.
func (j *fileRing) open() (lost bool, since time.Time) {
	h, lines, err := j.load(eventsFile)
	lost = err != nil && !errors.Is(err, fs.ErrNotExist)
	for i := uint64(0); err != nil && i < eventsFiles; i++ { // The current file is corrupt or missing.
		old, text, bad := j.load(oldEvents(i))
		lost = lost || !errors.Is(bad, fs.ErrNotExist)
		if bad == nil && old.File >= h.File {
			h = fileHeader{File: old.File + 1}
			if all := events.Lines(text).Parse(); len(all) > 0 {
				since = all[len(all)-1].At
			}
		}
	}
	h.File = max(h.File, 1)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.head, j.lines = h, slices.Clip(lines)
	return lost, since
}

// add appends events. save writes them to disk.
func (j *fileRing) add(now time.Duration, all ...events.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range all {
		line, err := json.Marshal(e)
		if err != nil {
			continue
		}
		if len(j.lines)+len(line) >= eventsFileSize {
			j.previousFile, j.lines = j.file(fileHeader{File: j.head.File}), nil
			j.head.File++
		}
		j.lines = append(append(j.lines, line...), '\n')
	}
	if j.dirty == 0 {
		j.dirty = max(now, 1)
	}
}

func (j *fileRing) file(h fileHeader) []byte {
	first, err := json.Marshal(h)
	if err != nil {
		return nil
	}
	return slices.Concat(first, []byte("\n"), j.lines)
}

// save writes the header and all pending events.
func (j *fileRing) save(ctx context.Context, alive time.Time, known recorderState, cleanExit bool) error {
	j.mu.Lock()
	j.head.Alive, j.head.recorderState, j.head.CleanExit = alive, known, cleanExit
	old, full, now := oldEvents(j.head.File-1), j.previousFile, j.file(j.head)
	j.dirty = 0
	j.mu.Unlock()
	if full != nil {
		if err := j.disk.Save(ctx, old, full); err != nil {
			return err
		}
		j.mu.Lock()
		j.previousFile = nil
		j.mu.Unlock()
	}
	return j.disk.Save(ctx, eventsFile, now)
}

// entry is one line of the journal. A corrupt line has an empty What.
type entry struct {
	events.Header
	text []byte
}

func entries(text []byte) (all []entry) {
	for e, text := range events.Lines(text).Headers() {
		all = append(all, entry{e, text})
	}
	return all
}

// Since returns the events since from, oldest first. If newest is positive, only that many of the latest are returned.
// A gap is represented by an events.LogGap event.
func (j *fileRing) Since(from time.Time, newest int) events.Lines {
	j.mu.Lock()
	file, parts := j.head.File, [][]entry{entries(j.lines)}
	if j.previousFile != nil {
		_, lines, _ := bytes.Cut(j.previousFile, []byte("\n"))
		parts, file = append(parts, entries(lines)), file-1
	}
	j.mu.Unlock()
	known := func(e entry) bool { return e.What != "" }
	wanted := func(e entry) bool { return known(e) && !e.At.Before(from) }
	maxEvents := cmp.Or(newest, math.MaxInt)
	for n := uint64(1); n < eventsFiles && n < file; n++ {
		last := parts[len(parts)-1]
		if maxEvents -= count(last, wanted); maxEvents <= 0 || count(last, wanted) == 0 && count(last, known) > 0 {
			break
		}
		h, lines, err := j.load(oldEvents(file - n))
		if err != nil || h.File != file-n {
			lines = []byte("lost")
		}
		parts = append(parts, entries(lines))
	}
	slices.Reverse(parts)
	all := slices.DeleteFunc(markGaps(slices.Concat(parts...)), func(e entry) bool { return !wanted(e) })
	slices.SortStableFunc(all, func(a, b entry) int { return a.At.Compare(b.At) })
	if newest > 0 {
		all = all[max(0, len(all)-newest):]
	}
	var result events.Lines
	for _, one := range all {
		result = append(append(result, one.text...), '\n')
	}
	return result
}

func count(all []entry, of func(entry) bool) (n int) {
	for _, one := range all {
		if of(one) {
			n++
		}
	}
	return n
}

// markGaps replaces each run of corrupt entries with a gap event that spans the time between the intact entries around
// it.
func markGaps(all []entry) (out []entry) {
	last := time.Time{}
	for i, one := range all {
		switch {
		case one.What != "":
			last = one.At
		case i+1 < len(all) && all[i+1].What != "":
			one.Header = events.Header{What: events.LogGap, Member: all[i+1].Member, At: all[i+1].At}
			one.text, _ = json.Marshal(events.Event{What: one.What, Member: one.Member, Since: last, At: one.At})
		default:
			continue
		}
		out = append(out, one)
	}
	return out
}
