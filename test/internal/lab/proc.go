package lab

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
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

// procStatFields returns the fields of /proc/PID/stat after the name (state, parent, group, session, ...), or nil.
func procStatFields(pid int) []string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil
	}
	return strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
}

// ParentPID returns the parent PID of a process, or 0 if the process does not exist.
func ParentPID(pid int) int {
	s := procStatFields(pid)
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
	return FindPIDs(func(_ int, dir string) bool {
		cwd, _ := os.Readlink(dir + "/cwd")
		return cwd == data
	})
}

// PostmasterPID returns the PID of the postmaster in a data directory, or 0.
func PostmasterPID(data string) int {
	for _, pid := range ServerPIDs(data) {
		if CommandName(pid) == "postgres" {
			return pid
		}
	}
	return 0
}

// KillAll kills the processes that find returns until there are none. They must be reaped; see BecomeSubreaper.
func KillAll(find func() []int) {
	for pids := find(); len(pids) > 0; pids = find() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		time.Sleep(time.Millisecond)
	}
}

// Hold suspends a descendant process as a debugger does, so that SIGCONT does not resume it. It returns once the
// process is suspended. The process continues after d, or when ctx is done.
func Hold(ctx context.Context, pid int, d time.Duration) error {
	suspended := make(chan error)
	go func() {
		runtime.LockOSThread() // The tracer is a thread.
		defer runtime.UnlockOSThread()
		if err := unix.PtraceSeize(pid); err != nil {
			suspended <- fmt.Errorf("ptrace: %w", err)
			return
		}
		defer func() { _ = unix.PtraceDetach(pid) }()
		err := unix.PtraceInterrupt(pid)
		if err == nil {
			_, err = unix.Wait4(pid, nil, unix.WALL, nil)
		}
		if suspended <- err; err != nil {
			return
		}
		// If the process is killed, its parent learns of that only after the tracer has waited for it.
		_ = Await(ctx, d, "the process exits", func() bool {
			exited, _ := unix.Wait4(pid, nil, unix.WALL|unix.WNOHANG, nil)
			return exited != 0
		})
	}()
	return <-suspended
}

// ProcessUsage returns the resource usage of a process.
func ProcessUsage(pid int) (Usage, error) {
	s := procStatFields(pid)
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

// DescribeMachine describes the CPUs, memory and kernel. It includes no host names.
func DescribeMachine(cpus int) string {
	mem, _ := os.ReadFile("/proc/meminfo")
	kb := 0.0
	for line := range strings.Lines(string(mem)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "MemTotal:" {
			kb, _ = strconv.ParseFloat(f[1], 64)
		}
	}
	model := "unknown processor"
	cpu, _ := os.ReadFile("/proc/cpuinfo")
	for line := range strings.Lines(string(cpu)) {
		if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			model = strings.TrimSpace(value)
			break
		}
	}
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return fmt.Sprintf("%d cores (%s), %.0f GB, Linux %s", cpus, model, kb/1e6, strings.TrimSpace(string(kernel)))
}

// BytesWritten flushes the page cache and returns the number of bytes that the machine has written to its disks.
func BytesWritten() (uint64, error) {
	syscall.Sync()
	b, err := os.ReadFile("/proc/vmstat")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(b), "\npgpgout ")
	value, _, _ := strings.Cut(rest, "\n")
	kb, err := strconv.ParseUint(value, 10, 64)
	return kb << 10, err
}

// LoadAverage returns the one-minute load average, which shows whether other work disturbs a measurement.
func LoadAverage() float64 {
	b, _ := os.ReadFile("/proc/loadavg")
	first, _, _ := strings.Cut(string(b), " ")
	v, _ := strconv.ParseFloat(first, 64)
	return v
}
