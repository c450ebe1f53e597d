package osproc

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// This file reads /proc; see proc(5). A process can exit at any time, so a file that cannot be read is not an error. On a system
// without /proc, no process is found.

// PIDs returns the IDs of all visible processes, in ascending order.
func PIDs() (pids []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			pids = append(pids, pid)
		}
	}
	slices.Sort(pids)
	return pids
}

// ProcPath returns the path of a process's file in /proc.
func ProcPath(pid int, name string) string { return filepath.Join("/proc", strconv.Itoa(pid), name) }

// ReadProc returns the content of a process's file in /proc, or "" if it cannot be read.
func ReadProc(pid int, name string) string {
	content, _ := os.ReadFile(ProcPath(pid, name))
	return string(content)
}

// ProcField returns the value of a "name: value" line in the content of a file such as /proc/PID/status, or "".
func ProcField(content, name string) string {
	_, rest, _ := strings.Cut("\n"+content, "\n"+name+":")
	value, _, _ := strings.Cut(rest, "\n")
	return strings.TrimSpace(value)
}

// Stat holds fields of /proc/PID/stat. It is zero for a process that does not exist.
type Stat struct {
	State         string // R: running, S: sleeping, D: waiting for the disk, T: stopped, t: traced, Z and X: exited
	Parent, Group int
	Flags         uint64 // PF_* in linux/sched.h
	PageFaults    uint64 // minor and major
	StartTime     uint64 // in clock ticks since the boot
}

// ReadStat reads /proc/PID/stat.
func ReadStat(pid int) Stat {
	// The indexes are those of proc_pid_stat(5), counted from the state.
	const state, parent, group, flags, minorFaults, majorFaults, startTime = 0, 1, 2, 6, 7, 9, 19
	// The command name precedes the state. It may contain any character, so it ends at the last parenthesis.
	content := ReadProc(pid, "stat")
	fields := strings.Fields(content[strings.LastIndexByte(content, ')')+1:])
	if len(fields) <= startTime {
		return Stat{}
	}
	number := func(i int) uint64 { n, _ := strconv.ParseUint(fields[i], 10, 64); return n }
	return Stat{State: fields[state], Parent: int(number(parent)), Group: int(number(group)), Flags: number(flags),
		PageFaults: number(minorFaults) + number(majorFaults), StartTime: number(startTime)}
}

// IsZombie reports whether the process has exited, but has not been collected by its parent.
func (s Stat) IsZombie() bool { return s.State == "Z" || s.State == "X" }

// IsLive reports whether the process exists and is not a zombie.
func (s Stat) IsLive() bool { return s.State != "" && !s.IsZombie() }

// Tree maps the ID of a process to the IDs of its live children.
type Tree map[int][]int

// ReadTree reads the parents of all processes.
func ReadTree() Tree {
	tree := Tree{}
	for _, pid := range PIDs() {
		if stat := ReadStat(pid); stat.IsLive() {
			tree[stat.Parent] = append(tree[stat.Parent], pid)
		}
	}
	return tree
}

// Descendants returns the descendants of the given processes, parents first.
func (t Tree) Descendants(roots ...int) []int {
	pids := slices.Clone(roots)
	seen := map[int]bool{} // The tree is not read atomically, so a reused ID can form a cycle.
	for i := 0; i < len(pids); i++ {
		if !seen[pids[i]] {
			seen[pids[i]] = true
			pids = append(pids, t[pids[i]]...)
		}
	}
	return pids[len(roots):]
}

// WorksIn reports whether dir is the working directory of a process.
func WorksIn(pid int, dir string) bool {
	cwd, cwdErr := os.Stat(ProcPath(pid, "cwd"))
	info, err := os.Stat(dir)
	return cwdErr == nil && err == nil && os.SameFile(cwd, info)
}

// HidesWorkingDir reports whether the caller may not see the working directory of a process. That is the case if the process
// belongs to another user or has more capabilities.
func HidesWorkingDir(pid int) bool {
	_, err := os.Readlink(ProcPath(pid, "cwd"))
	return errors.Is(err, fs.ErrPermission)
}

// MayRunIn reports whether a process works in dir, or hides its working directory and has a name that begins with program.
func MayRunIn(pid int, dir, program string) bool {
	return WorksIn(pid, dir) || HidesWorkingDir(pid) && strings.HasPrefix(ReadProc(pid, "comm"), program)
}

// InnerPID returns the ID that a process has in its own PID namespace.
func InnerPID(pid int) int {
	if ids := strings.Fields(ProcField(ReadProc(pid, "status"), "NSpid")); len(ids) > 0 {
		if inner, err := strconv.Atoi(ids[len(ids)-1]); err == nil {
			return inner
		}
	}
	return pid
}

// FindNamespaceInit returns the init process of a nested PID namespace whose working directory is dir.
func FindNamespaceInit(dir string) (pid int, ok bool) {
	for _, pid := range PIDs() {
		if pid != 1 && WorksIn(pid, dir) && InnerPID(pid) == 1 {
			return pid, true
		}
	}
	return 0, false
}
