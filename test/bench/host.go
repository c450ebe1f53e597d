package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/testing/testserver/shm"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// freePort returns an unused TCP port on 127.0.0.1. The port is below the ephemeral range
// (net.ipv4.ip_local_port_range), so that an outgoing connection cannot occupy it before the server listens.
func freePort() (port int, err error) {
	for range 100 {
		port = 10240 + rand.IntN(32768-10240)
		var l net.Listener
		if l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return port, l.Close()
		}
	}
	return 0, err
}

// newestBinDir returns the bin directory of the newest installed Debian PostgreSQL package.
func newestBinDir() (string, error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if len(found) == 0 {
		return "", errors.New("PostgreSQL not found in /usr/lib/postgresql/*/bin; install the postgresql package, or " +
			"pass its bin directory with -pg")
	}
	version := func(path string) int {
		v, _ := strconv.Atoi(filepath.Base(filepath.Dir(filepath.Dir(path))))
		return v
	}
	return filepath.Dir(slices.MaxFunc(found, func(a, b string) int { return version(a) - version(b) })), nil
}

// programPaths returns the paths of the daemon and the guard in bin, in the form that reexecAsPostgres expects.
func programPaths(bin string) map[string]string {
	programs := map[string]string{}
	for _, p := range []string{"pgregent", "pgregent-guard"} {
		programs[p] = filepath.Join(bin, p)
	}
	return programs
}

// reexecAsPostgres re-executes the current program as the user postgres, because PostgreSQL refuses to run as root,
// and returns its exit code. It copies programs to a directory that this user can read and passes that directory to
// args to build the arguments. The child inherits files as descriptors 3 and up, and uses the directory as its home and
// temporary directory. The directory is removed afterwards, even if the child is killed. The child's shared memory is
// isolated from the host; see shm.Isolate.
func reexecAsPostgres(programs map[string]string, args func(dir string) []string, files ...*os.File) (int, error) {
	u, err := user.Lookup("postgres")
	if err != nil {
		return 0, fmt.Errorf("PostgreSQL cannot run as root, and the user postgres does not exist: %w", err)
	}
	uid, _ := strconv.Atoi(u.Uid)
	gid, _ := strconv.Atoi(u.Gid)
	dir, err := os.MkdirTemp("", "pgregent-bin")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	if err := copyProgram(self, filepath.Join(dir, "self")); err != nil {
		return 0, err
	}
	for name, from := range programs {
		if err := copyProgram(from, filepath.Join(dir, name)); err != nil {
			return 0, fmt.Errorf("%w (build the programs with make build)", err)
		}
	}
	if err := os.Chown(dir, uid, gid); err != nil {
		return 0, err
	}
	cmd := exec.Command(filepath.Join(dir, "self"),
		args(dir)...) // the child receives signals directly
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdin, os.Stdout, os.Stderr, files
	cmd.Env = append(os.Environ(), "HOME="+dir, "TMPDIR="+dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	shm.Isolate()
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	go func() {
		for s := range signals {
			_ = cmd.Process.Signal(s)
		}
	}()
	err = cmd.Wait()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return max(exit.ExitCode(), 1), nil
	}
	return 0, err
}

func copyProgram(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// becomeSubreaper makes this process a subreaper and reaps orphaned servers and guards in the background. Otherwise
// they would remain as zombies and appear to be alive.
func becomeSubreaper() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("child subreaper: %w", err)
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	go func() {
		for range ended {
			reapOrphans()
		}
	}()
	return nil
}

// reapOrphans reaps exited orphans. It leaves other children in this process's session to the code that started them,
// except for servers and guards, whose exit status is not needed.
func reapOrphans() {
	own := rig.ProcStatFields(os.Getpid())
	tasks, _ := filepath.Glob("/proc/self/task/*/children")
	for _, f := range tasks {
		b, _ := os.ReadFile(f)
		for word := range strings.FieldsSeq(string(b)) {
			pid, _ := strconv.Atoi(word)
			s := rig.ProcStatFields(pid)
			if len(s) < 4 || len(own) < 4 || s[0] != "Z" {
				continue
			}
			name, _ := os.ReadFile("/proc/" + word + "/comm")
			if n := strings.TrimSpace(string(name)); s[3] != own[3] || n == "postgres" || n == "pgregent-guard" {
				_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
			}
		}
	}
}

// describeMachine describes the CPUs, memory and kernel. It includes no host names.
func describeMachine(cpus int) string {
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

// diskBytesWritten flushes the page cache and returns the number of bytes that the machine has written to its disks.
func diskBytesWritten() (uint64, error) {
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

// loadAverage returns the one-minute load average, which shows whether other work disturbs a measurement.
func loadAverage() float64 {
	b, _ := os.ReadFile("/proc/loadavg")
	first, _, _ := strings.Cut(string(b), " ")
	v, _ := strconv.ParseFloat(first, 64)
	return v
}
