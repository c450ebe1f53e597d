package agent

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
)

// journal keeps events on the disk: lines of JSON in files of a bounded size, of which the oldest gives way. It is
// written beside the loop, some time after the last event, and while nobody waits for a failover: an fsync there would
// cost the clients time. A disk that is full or broken costs the memory, and nothing else.
type journal struct {
	disk Disk

	mu     sync.Mutex // it is read from any goroutine
	head   fileHeader
	lines  []byte // of the file that grows
	full   []byte // the file before it, while that is not written yet
	saving bool
	dirty  time.Duration // since when something waits to be written; 0: nothing does
}

// fileHeader is the first line of a file.
type fileHeader struct {
	File  uint64    `json:"file"`           // its number; the first one has 1
	Alive time.Time `json:"alive,omitzero"` // when the node was there; only in the file that grows
	Over  bool      `json:"over,omitempty"` // its last life has ended in order
	recorderState
}

const (
	eventsFile     = "events.json" // the one that grows; the others have their number behind it
	eventsFileSize = 32 << 10      // bytes of a file
	eventsFiles    = 32
)

func isEvents(name string) bool { return strings.HasPrefix(name, eventsFile) }

func oldEvents(file uint64) string { return fmt.Sprintf("%s.%d", eventsFile, file%eventsFiles) }

// load returns a file's head and lines. The error is fs.ErrNotExist where there is none.
func (j *journal) load(name string) (h fileHeader, lines []byte, err error) {
	b, err := j.disk.Load(name)
	if err != nil {
		return h, nil, err
	}
	first, lines, _ := bytes.Cut(b, []byte("\n"))
	if err := json.Unmarshal(first, &h); err != nil || h.File == 0 {
		return fileHeader{}, nil, fmt.Errorf("%s is damaged: %w", name, err)
	}
	return h, lines, nil
}

// open goes on with what an earlier life has left. lost reports whether its last file is not there any more, or cannot
// be read, and since is when the last event was that is left; zero: none is.
func (j *journal) open() (lost bool, since time.Time) {
	h, lines, err := j.load(eventsFile)
	lost = err != nil && !errors.Is(err, fs.ErrNotExist)
	for i := uint64(0); err != nil && i < eventsFiles; i++ { // it is damaged, or was never there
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

// add appends events, which are written later.
func (j *journal) add(now time.Duration, all ...events.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range all {
		line, err := json.Marshal(e)
		if err != nil {
			continue
		}
		if len(j.lines)+len(line) >= eventsFileSize {
			j.full, j.lines = j.file(fileHeader{File: j.head.File}), nil
			j.head.File++
		}
		j.lines = append(append(j.lines, line...), '\n')
	}
	if j.dirty == 0 {
		j.dirty = max(now, 1)
	}
}

func (j *journal) file(h fileHeader) []byte {
	first, err := json.Marshal(h)
	if err != nil {
		return nil
	}
	return slices.Concat(first, []byte("\n"), j.lines)
}

// save writes what waits for it, and says how that went.
func (j *journal) save(ctx context.Context, alive time.Time, known recorderState, over bool) error {
	j.mu.Lock()
	j.head.Alive, j.head.recorderState, j.head.Over = alive, known, over
	old, full, now := oldEvents(j.head.File-1), j.full, j.file(j.head)
	j.dirty = 0
	j.mu.Unlock()
	if full != nil {
		if err := j.disk.Save(ctx, old, full); err != nil {
			return err
		}
		j.mu.Lock()
		j.full = nil
		j.mu.Unlock()
	}
	return j.disk.Save(ctx, eventsFile, now)
}

// entry is one event, or what a damaged one has left: then it has no kind.
type entry struct {
	events.Head
	text []byte
}

func entries(text []byte) (all []entry) {
	for e, text := range events.Lines(text).Heads() {
		all = append(all, entry{e, text})
	}
	return all
}

// since returns what is remembered from a time on, oldest first; zero: everything. Of more than newest events only the
// last ones count; 0: all do. Where something was lost that is said: see events.Forgot.
func (j *journal) since(from time.Time, newest int) events.Lines {
	j.mu.Lock()
	file, parts := j.head.File, [][]entry{entries(j.lines)}
	if j.full != nil {
		_, lines, _ := bytes.Cut(j.full, []byte("\n"))
		parts, file = append(parts, entries(lines)), file-1
	}
	j.mu.Unlock()
	known := func(e entry) bool { return e.What != "" }
	wanted := func(e entry) bool { return known(e) && !e.At.Before(from) }
	enough := cmp.Or(newest, math.MaxInt)
	for n := uint64(1); n < eventsFiles && n < file; n++ {
		last := parts[len(parts)-1]
		if enough -= count(last, wanted); enough <= 0 || count(last, wanted) == 0 && count(last, known) > 0 {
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
	var told events.Lines
	for _, one := range all {
		told = append(append(told, one.text...), '\n')
	}
	return told
}

func count(all []entry, of func(entry) bool) (n int) {
	for _, one := range all {
		if of(one) {
			n++
		}
	}
	return n
}

// markGaps says of events that are damaged when they were: between the last one and the next that are not.
func markGaps(all []entry) (out []entry) {
	last := time.Time{}
	for i, one := range all {
		switch {
		case one.What != "":
			last = one.At
		case i+1 < len(all) && all[i+1].What != "":
			one.Head = events.Head{What: events.Forgot, Member: all[i+1].Member, At: all[i+1].At}
			one.text, _ = json.Marshal(events.Event{What: one.What, Member: one.Member, Since: last, At: one.At})
		default:
			continue
		}
		out = append(out, one)
	}
	return out
}
