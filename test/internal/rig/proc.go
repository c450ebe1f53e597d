package rig

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// clockTick is the kernel's unit of CPU time. USER_HZ is 100 on every Linux platform that Go supports.
const clockTick = 10 * time.Millisecond

// Usage is the resource usage of a process.
type Usage struct {
	CPU      time.Duration // user and system, since its start
	ChildCPU time.Duration // the same for its children that have exited, in steps of 10 ms
	RSS, PSS uint64        // bytes; a page that n processes share counts 1/n in PSS
	FDs      int           // open descriptors
}

// ProcStatFields returns the fields of /proc/PID/stat after the name (state, parent, group, session, ...), or nil.
func ProcStatFields(pid int) []string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil
	}
	return strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
}

// ParentPID returns the parent PID of a process, or 0 if the process does not exist.
func ParentPID(pid int) int {
	s := ProcStatFields(pid)
	if len(s) < 2 {
		return 0
	}
	n, _ := strconv.Atoi(s[1])
	return n
}

// CommandName returns the base name of a process's argv[0], such as "postgres" for a postmaster, or the full title
// ("postgres: ...") of a postmaster child.
func CommandName(pid int) string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	first, _, _ := bytes.Cut(b, []byte{0})
	if bytes.HasPrefix(first, []byte("postgres:")) {
		return string(first)
	}
	return filepath.Base(string(first))
}

// FindPIDs returns the PIDs of all other processes for which match returns true. dir is /proc/PID.
func FindPIDs(match func(pid int, dir string) bool) []int {
	entries, _ := os.ReadDir("/proc")
	var pids []int
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err == nil && pid != os.Getpid() && match(pid, "/proc/"+e.Name()) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// ServerPIDs returns the PIDs of the processes whose working directory is data.
func ServerPIDs(data string) []int {
	return FindPIDs(func(pid int, _ string) bool { return runsIn(pid, data) })
}

// runsIn reports whether dir is the working directory of a process.
func runsIn(pid int, dir string) bool {
	cwd, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	return cwd == dir
}

// GuardPIDs returns the PID of the guard of a data directory, if it has one.
func GuardPIDs(data string) []int {
	return FindPIDs(func(pid int, dir string) bool {
		env, _ := os.ReadFile(dir + "/environ")
		return !runsIn(pid, data) && bytes.Contains(env, []byte("PGREGENT_GUARD_DIR="+data+".pgregent\x00"))
	})
}

// PostmasterPID returns the PID of the postmaster in a data directory, or 0. It does not read postmaster.pid, which may be
// stale or refer to another PID namespace.
func PostmasterPID(data string) int {
	servers := ServerPIDs(data)
	for _, pid := range servers {
		if CommandName(pid) == "postgres" && !slices.Contains(servers, ParentPID(pid)) {
			return pid
		}
	}
	return 0
}

// ProcessUsage returns the resource usage of a process.
func ProcessUsage(pid int) (Usage, error) {
	s := ProcStatFields(pid)
	if len(s) < 22 {
		return Usage{}, fmt.Errorf("process %d has exited", pid)
	}
	ticks := func(i int) int64 { n, _ := strconv.ParseInt(s[i], 10, 64); return n }
	// The process's CPU clock (see clock_getcpuclockid(3)) counts nanoseconds. An idle daemon uses only a few ticks.
	var cpu unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &cpu); err != nil {
		return Usage{}, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	u := Usage{CPU: time.Duration(cpu.Nano()), ChildCPU: time.Duration(ticks(13)+ticks(14)) * clockTick}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return u, err
	}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		kb, _ := strconv.ParseUint(f[1], 10, 64)
		switch f[0] {
		case "Rss:":
			u.RSS = kb << 10
		case "Pss:":
			u.PSS = kb << 10
		}
	}
	fds, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	u.FDs = len(fds)
	return u, err
}
