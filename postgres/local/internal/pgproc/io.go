package pgproc

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// MinProgressRate is the combined read and write rate, in bytes per second, below which a copy counts as stalled. A script
// that only polls in a loop stays below it.
const MinProgressRate = 16 << 10

// ProcessGroupIOBytes returns the bytes read and written by a process group and its descendants. ok is false if I/O
// accounting is unavailable. A process in uninterruptible disk wait always counts as making progress.
func ProcessGroupIOBytes(group int) (sum uint64, ok bool) {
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

// RecoveryCommand is a command that the startup process is waiting for.
type RecoveryCommand struct {
	PID         int
	CommandLine string
	Descendants []int
	Transferred uint64 // bytes that all of these processes have read and written
}

// FindRecoveryCommand returns the command that the startup process is waiting for if its command line contains name, and
// otherwise the zero value.
func FindRecoveryCommand(postmaster int, name string) RecoveryCommand {
	children := Children(postmaster)
	i := slices.IndexFunc(children, func(c Child) bool { return c.HasProcessType("startup") && len(c.descendantPIDs) > 0 })
	if i < 0 {
		return RecoveryCommand{}
	}
	pids := children[i].descendantPIDs
	cmdline, _ := os.ReadFile(ProcPath(pids[0], "cmdline"))
	if !strings.Contains(string(cmdline), name) {
		return RecoveryCommand{}
	}
	command := RecoveryCommand{PID: pids[0], CommandLine: string(cmdline), Descendants: pids[1:]}
	for _, pid := range pids {
		counts, _ := os.ReadFile(ProcPath(pid, "io"))
		command.Transferred += transferredBytes(string(counts))
	}
	return command
}

// transferredBytes returns the sum of the bytes read and written according to the content of /proc/PID/io.
func transferredBytes(counts string) (sum uint64) {
	for line := range strings.Lines(counts) {
		name, value, _ := strings.Cut(line, ": ")
		n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
		if err == nil && (name == "rchar" || name == "wchar") {
			sum += n
		}
	}
	return sum
}
