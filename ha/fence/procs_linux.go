package fence

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/internal/wire/guardapi"
)

// FindPostmaster returns the running postmaster of a data directory, regardless of who started it. That is the process
// named in postmaster.pid, provided that the data directory is its working directory. A postmaster in its own PID
// namespace writes 1 to the file, and is found by its working directory.
func FindPostmaster(dataDir string) (pid int, ok bool) {
	b, err := os.ReadFile(filepath.Join(dataDir, "postmaster.pid"))
	if err != nil {
		return 0, false
	}
	first, _, _ := strings.Cut(string(b), "\n")
	pid, err = strconv.Atoi(strings.TrimSpace(first))
	if err != nil || pid < 1 {
		return 0, false
	}
	if pid == 1 {
		return findPostmasterInPIDNamespace(dataDir)
	}
	if !hasWorkingDir(pid, dataDir) && !isUninspectablePostgres(pid) {
		return 0, false
	}
	return pid, Alive(pid)
}

// isUninspectablePostgres reports whether a process looks like PostgreSQL but its working directory is unreadable, for
// example because it has more capabilities. The lock file is trusted in that case.
func isUninspectablePostgres(pid int) bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return errors.Is(err, fs.ErrPermission) && strings.HasPrefix(string(name), "postgres")
}

// findPostmasterInPIDNamespace finds the init process of a PID namespace whose working directory is dataDir.
func findPostmasterInPIDNamespace(dataDir string) (int, bool) {
	for _, pid := range listPIDs() {
		if !hasWorkingDir(pid, dataDir) {
			continue
		}
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, line, _ := strings.Cut(string(b), "\nNSpid:")
		line, _, _ = strings.Cut(line, "\n")
		if ids := strings.Fields(line); len(ids) > 1 && ids[len(ids)-1] == "1" {
			return pid, true
		}
	}
	return 0, false
}

// findLeftoverProcesses returns the live processes that run the named executable in dataDir: the orphans of a
// postmaster, or all processes of a server that is not the guard's child.
func findLeftoverProcesses(dataDir, name string) []int {
	var out []int
	self := os.Getpid()
	for _, pid := range listPIDs() {
		if pid != self && hasWorkingDir(pid, dataDir) && filepath.Base(executablePath(pid)) == name && Alive(pid) {
			out = append(out, pid)
		}
	}
	return out
}

func hasWorkingDir(pid int, dir string) bool {
	a, err := os.Stat(fmt.Sprintf("/proc/%d/cwd", pid))
	if err != nil {
		return false
	}
	b, err := os.Stat(dir)
	return err == nil && os.SameFile(a, b)
}

// listPIDs returns all visible process IDs.
func listPIDs() []int {
	entries, _ := os.ReadDir("/proc")
	var out []int
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil {
			out = append(out, pid)
		}
	}
	return out
}

// descendantPIDs returns the live descendants of the given processes.
func descendantPIDs(roots ...int) []int {
	parent := map[int]int{}
	for _, pid := range listPIDs() {
		if p, ok := parentPID(pid); ok {
			parent[pid] = p
		}
	}
	below := map[int]bool{}
	for _, r := range roots {
		below[r] = true
	}
	var out []int
	for child := range parent {
		for p, steps := parent[child], 0; p > 1 && steps < 64; p, steps = parent[p], steps+1 {
			if below[p] {
				out = append(out, child)
				break
			}
		}
	}
	return out
}

// childPIDs returns the children of a process's main thread, including zombies. The kernel may omit some while others
// are exiting (proc(5)).
func childPIDs(pid int) []int {
	f, err := os.Open(procChildrenPath(pid))
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }()
	b, _ := io.ReadAll(bufio.NewReaderSize(f, 1<<16))
	var out []int
	for field := range strings.FieldsSeq(string(b)) {
		if child, err := strconv.Atoi(field); err == nil {
			out = append(out, child)
		}
	}
	return out
}

func procChildrenPath(pid int) string { return fmt.Sprintf("/proc/%d/task/%d/children", pid, pid) }

// kernelListsChildren reports whether the kernel provides lists of children (CONFIG_PROC_CHILDREN).
func kernelListsChildren() bool {
	_, err := os.Stat(procChildrenPath(os.Getpid()))
	return err == nil
}

// procStatFields returns the fields of /proc/PID/stat starting with the state, or nil if the process does not exist.
// The command name before them may contain any character, so parsing starts after the last parenthesis.
func procStatFields(pid int) []string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	f := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	if len(f) < 20 {
		return nil
	}
	return f
}

// parentPID returns the parent of a live process.
func parentPID(pid int) (parent int, ok bool) {
	f := procStatFields(pid)
	if f == nil || f[0] == "Z" || f[0] == "X" {
		return 0, false
	}
	parent, err := strconv.Atoi(f[1])
	return parent, err == nil
}

// Alive reports whether a process exists and has not begun to exit. It is therefore false as soon as a peer sees
// the sockets of a dying process close, which happens before the process becomes a zombie.
func Alive(pid int) bool {
	const exiting = 0x4 // PF_EXITING in linux/sched.h
	f := procStatFields(pid)
	if f == nil || f[0] == "Z" || f[0] == "X" {
		return false
	}
	flags, _ := strconv.ParseUint(f[6], 10, 32)
	return flags&exiting == 0
}

// postmasterIDFileName is the file in the guard's directory that identifies its postmaster, for the next guard.
const postmasterIDFileName = "postmaster"

// savePostmasterIdentity saves the postmaster's identity, so that the next guard can kill it if this one dies. It writes in
// the background, because the main goroutine must not block on disk I/O while a primary runs.
func (g *guard) savePostmasterIdentity(pid int) {
	path, id := filepath.Join(g.stateDir, postmasterIDFileName), []byte(processIdentity(pid))
	go func() { _ = os.WriteFile(path, id, 0o600) }()
}

// processIdentity returns the process ID and start time, which together are unique within a boot.
func processIdentity(pid int) string {
	f := procStatFields(pid)
	if f == nil {
		return ""
	}
	return strconv.Itoa(pid) + " " + f[19]
}

// killProcessesOfPreviousGuard kills the processes that a killed guard left in the data directory, and writes
// standby.signal. This cannot wait for the next start: orphans still acknowledge writes, as do the sessions of a
// postmaster that was stopped when its guard died and never handled the signal (hazards A4, A5). A postmaster that no
// guard started is left alone.
func (g *guard) killProcessesOfPreviousGuard() error {
	if pid, ok := FindPostmaster(g.dataDir); ok {
		b, err := os.ReadFile(filepath.Join(g.stateDir, postmasterIDFileName))
		if err != nil || string(b) == "" || string(b) != processIdentity(pid) {
			// Patroni starts a server despite a start block, which would make reloads fail once the agent includes it again.
			g.problems.standbySignal = errorText(startblock.EndUnlessFor(g.dataDir, startblock.WorkingDir(pid)))
			return nil
		}
	}
	if err := KillAll(g.dataDir, g.options.Program); err != nil {
		return err
	}
	g.problems.standbySignal = errorText(writeStandbySignal(g.dataDir))
	return nil
}

// KillAll sends SIGKILL to all processes that run program (default "postgres") in the data directory. It retries for up
// to a second, and returns ErrRunning if any remain. The agent uses it when its guard is dead or unresponsive.
func KillAll(dataDir, program string) error {
	if program == "" {
		program = "postgres"
	}
	for range 50 {
		left := findLeftoverProcesses(dataDir, program)
		if len(left) == 0 {
			return nil
		}
		for _, pid := range left {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
		waitForExit(left[0], 20*time.Millisecond)
	}
	return fmt.Errorf("%w: PostgreSQL processes in %s still exist after SIGKILL", guardapi.ErrRunning, dataDir)
}

// killLeftoverProcesses kills the orphans of an earlier postmaster, which a killed guard could not do. An orphan in the
// middle of a statement would still acknowledge it (hazard A4). If a postmaster is running, it returns ErrRunning and
// leaves the decision to the agent.
func killLeftoverProcesses(dataDir, name string) error {
	if pid, ok := FindPostmaster(dataDir); ok {
		return fmt.Errorf("%w: this guard did not start the postmaster with PID %d", guardapi.ErrRunning, pid)
	}
	return KillAll(dataDir, name)
}

// waitForExit waits up to d for a process that is not a child to exit.
func waitForExit(pid int, d time.Duration) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return
	}
	defer func() { _ = unix.Close(fd) }()
	waitForPidfdExit(fd, int(d.Milliseconds()))
}

// waitForPidfdExit waits up to ms milliseconds for the process of a pidfd to exit; -1 means no timeout.
func waitForPidfdExit(fd, ms int) {
	_, _ = retryOnEINTR(func() (int, error) {
		return unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, ms)
	})
}

// executablePath returns the executable of a process, without the suffix that marks a replaced file.
func executablePath(pid int) string {
	exe, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	return strings.TrimSuffix(exe, " (deleted)")
}
