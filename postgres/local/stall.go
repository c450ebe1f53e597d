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

// minProgressRate is the combined read and write rate, in bytes per second, below which a copy counts as stalled. A script
// that only polls in a loop stays below it.
const minProgressRate = 16 << 10

// cancelWhenStalled calls end if a process group makes almost no progress for limit. A copy has no predictable duration, but it
// always transfers data. If dir is set, its growth counts as progress too, because the program may be waiting for a
// backup server that writes there.
func cancelWhenStalled(ctx context.Context, end context.CancelCauseFunc, group int, dir string, limit time.Duration) {
	if limit <= 0 {
		return
	}
	tick := time.NewTicker(limit / 10)
	defer tick.Stop()
	last, ok := processGroupIO(group)
	for at := time.Now(); ok; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var now uint64
		now, ok = processGroupIO(group)
		if dir != "" {
			now += sizeOf(dir)
			for external := range externalTargets(dir) {
				now += sizeOf(external)
			}
		}
		if now < last || now-last >= uint64(limit.Seconds()*minProgressRate) {
			last, at = now, time.Now()
		}
		if time.Since(at) >= limit {
			end(fmt.Errorf("no progress for %v", limit))
			return
		}
	}
}

// processGroupIO returns the bytes read and written by a process group and its descendants. ok is false if I/O accounting is
// unavailable. A process in uninterruptible disk wait always counts as making progress.
func processGroupIO(group int) (sum uint64, ok bool) {
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	leader := strconv.Itoa(group)
	of := map[string]bool{leader: true} // in ascending PID order, parents usually come first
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
		sum += transferredBytes(string(counts))
	}
	return sum, ok
}
