// Package lab provides helpers for the benchmarks: a private etcd server, an unprivileged user for
// PostgreSQL, and process statistics from /proc. It requires Linux.
package lab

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
)

// FreePort returns an unused TCP port on 127.0.0.1. The port is below the ephemeral range
// (net.ipv4.ip_local_port_range), so that an outgoing connection cannot occupy it before the server listens.
func FreePort() (port int, err error) {
	for range 100 {
		port = 10240 + rand.IntN(32768-10240)
		var l net.Listener
		if l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			return port, l.Close()
		}
	}
	return 0, err
}

// PostgreSQLBinDir returns the bin directory of the newest installed Debian PostgreSQL package.
func PostgreSQLBinDir() (string, error) {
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

// ProgramPaths returns the paths of the daemon and the guard in bin, in the form that ReexecUnprivileged expects.
func ProgramPaths(bin string) map[string]string {
	programs := map[string]string{}
	for _, p := range []string{"pgregent", "pgregent-guard"} {
		programs[p] = filepath.Join(bin, p)
	}
	return programs
}

// ReexecUnprivileged re-executes the current program as the user postgres, because PostgreSQL refuses to run as root,
// and returns its exit code. It copies programs to a directory that this user can read and passes that directory to
// args to build the arguments. The child inherits files as descriptors 3 and up, and uses the directory as its home and
// temporary directory. The directory is removed afterwards, even if the child is killed. The child's shared memory is
// isolated from the host; see shm.Isolate.
func ReexecUnprivileged(programs map[string]string, args func(dir string) []string, files ...*os.File) (int, error) {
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

// BecomeSubreaper makes this process a subreaper and reaps orphaned servers and guards in the background. Otherwise
// they would remain as zombies and appear to be alive.
func BecomeSubreaper() error {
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
	own := procStatFields(os.Getpid())
	tasks, _ := filepath.Glob("/proc/self/task/*/children")
	for _, f := range tasks {
		b, _ := os.ReadFile(f)
		for word := range strings.FieldsSeq(string(b)) {
			pid, _ := strconv.Atoi(word)
			s := procStatFields(pid)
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
