package local

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// leastRate is what a program that gets data moves at least, in bytes a second, read and written together. A loop that
// only waits starts a program now and then, which reads less.
const leastRate = 16 << 10

// endIdle ends a program that hangs: one whose process group has moved next to nothing for so long. How long a copy may
// take nobody can say, but it is always moving data. A program may also wait for a backup server that writes into the
// data directory dir itself; empty: there is none.
func endIdle(ctx context.Context, end context.CancelCauseFunc, group int, dir string, limit time.Duration) {
	if limit <= 0 {
		return
	}
	tick := time.NewTicker(limit / 10)
	defer tick.Stop()
	last, ok := moved(group)
	for at := time.Now(); ok; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var now uint64
		now, ok = moved(group)
		if dir != "" {
			now += sizeOf(dir)
			for outside := range linksOutside(dir) {
				now += sizeOf(outside)
			}
		}
		if now < last || now-last >= uint64(limit.Seconds()*leastRate) {
			last, at = now, time.Now()
		}
		if time.Since(at) >= limit {
			end(fmt.Errorf("it has moved next to no data for %v", limit))
			return
		}
	}
}

// moved is how many bytes the processes of a group and their children have read and written. ok is false where nobody
// counts them. One that waits for a disk is at work, however long that takes.
func moved(group int) (sum uint64, ok bool) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	leader := strconv.Itoa(group)
	of := map[string]bool{leader: true} // ascending numbers, as a rule: parents come first
	slices.SortFunc(files, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	for _, file := range files {
		stat, _ := os.ReadFile(file)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // state, parent, group
		if len(fields) < 3 || fields[2] != leader && !of[fields[1]] {
			continue
		}
		dir := filepath.Dir(file)
		of[filepath.Base(dir)] = true
		if fields[0] == "D" {
			return uint64(time.Now().UnixNano()), true
		}
		counts, err := os.ReadFile(filepath.Join(dir, "io"))
		ok = ok || err == nil
		for line := range strings.Lines(string(counts)) {
			name, value, _ := strings.Cut(line, ": ")
			n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
			if err == nil && (name == "rchar" || name == "wchar") {
				sum += n
			}
		}
	}
	return sum, ok
}
