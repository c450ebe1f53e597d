package pgtest

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/testing/testserver/shm"
)

func mainPrivileged(m *testing.M, p Privileges) int {
	p.Caps = append(p.Caps, unix.CAP_NET_ADMIN) // for the loopback interface, in its own namespace
	return mainAs(m, p, nil)
}

func mainAs(m *testing.M, p Privileges, change func(*exec.Cmd)) int {
	if filepath.Base(os.Args[0]) == initdbName {
		return initdbOrCopy(os.Args[0], os.Args[1:])
	}
	if os.Geteuid() != 0 || isFuzzing(os.Args[1:]) {
		if IsPrivilegedRun() {
			if err := LoopbackUp(); err != nil {
				fmt.Fprintln(os.Stderr, "postgrestest: the loopback interface:", err)
				return 2
			}
		} else if f := flag.Lookup("test.skip"); f != nil {
			flag.Parse() // parse first, or the command line would override this pattern
			_ = f.Value.Set(strings.TrimPrefix(f.Value.String()+"|"+privilegedTestPattern, "|"))
		}
		if err := becomeSubreaper(); err != nil {
			fmt.Fprintln(os.Stderr, "postgrestest: become a child subreaper:", err)
			return 2
		}
		code, err := withInitdbTemplateDir(m.Run)
		if err != nil {
			fmt.Fprintln(os.Stderr, "postgrestest: create a template directory:", err)
			return 2
		}
		return code
	}
	if os.Getenv(reexecutedEnv) != "" {
		fmt.Fprintln(os.Stderr, "postgrestest: still root after changing the user")
		return 2
	}
	code, err := reexecAsUnprivilegedUser(p, change)
	if err != nil && len(p.Caps) > 0 && !prerequisitesRequired() { // Root in a container often lacks these privileges.
		fmt.Fprintln(os.Stderr, "postgrestest: skipping the privileged tests:", err)
		return 0
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "postgrestest:", err)
		return 2
	}
	return code
}

// isFuzzing reports whether "go test -fuzz" is running this binary. The fuzzer must keep its user to write the corpus,
// and fuzz targets need no server.
func isFuzzing(args []string) bool {
	for _, arg := range args {
		name, value, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if name == "test.fuzzworker" || name == "test.fuzz" && value != "" {
			return true
		}
	}
	return false
}

// reexecAsUnprivilegedUser runs a copy of this binary as the unprivileged user. The original is in a directory that
// only the user of "go test" can access.
func reexecAsUnprivilegedUser(p Privileges, change func(*exec.Cmd)) (int, error) {
	cred, err := lookUpUnprivilegedUser()
	if err != nil {
		return 0, err
	}
	shm.Isolate() // first, because the directory may be in /dev/shm
	dir, err := os.MkdirTemp(fastTempDir(), "pgtest")
	if err != nil {
		return 0, fmt.Errorf("create a directory for the unprivileged user: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, "test.bin")
	self, err := os.ReadFile("/proc/self/exe")
	if err == nil {
		err = os.WriteFile(binary, self, 0o755)
	}
	if err != nil {
		return 0, fmt.Errorf("copy the test binary: %w", err)
	}
	if err := os.Chown(dir, int(cred.Uid), int(cred.Gid)); err != nil {
		return 0, fmt.Errorf("change the owner of %s to the unprivileged user: %w", dir, err)
	}
	profile, args := childArgs(os.Args[1:], filepath.Join(dir, "cover.out"))
	cmd := exec.Command(binary, args...) // needs no context, because "go test" enforces its own timeout
	cmd.Env = append(os.Environ(), reexecutedEnv+"=1", "HOME="+dir, "TMPDIR="+dir)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = procAttrForUser(cred)
	if len(p.Caps) > 0 {
		switch own := testRunPattern(args); {
		case own == "":
			cmd.Args = append(cmd.Args, "-test.run="+privilegedTestPattern)
		case !strings.Contains(own, "Privileged"):
			return 0, nil
		}
		cmd.Env = append(cmd.Env, privilegedEnv+"=1")
		done, err := grantPrivileges(cmd.SysProcAttr, p, cred)
		if err != nil {
			return 0, err
		}
		defer done()
	}
	if change != nil {
		change(cmd)
	}
	runtime.LockOSThread() // Pdeathsig fires when the forking thread exits
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	if err := copyCoverageProfile(filepath.Join(dir, "cover.out"), profile); err != nil {
		return 0, err
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return max(exit.ExitCode(), 1), nil
	}
	if err != nil {
		return 0, fmt.Errorf("run the tests as uid %d: %w", cred.Uid, err)
	}
	return 0, nil
}

// copyCoverageProfile copies the coverage profile to the requested path, if any.
func copyCoverageProfile(from, to string) error {
	data, err := os.ReadFile(from)
	if to == "" || err != nil {
		return nil
	}
	if err := os.WriteFile(to, data, 0o644); err != nil {
		return fmt.Errorf("copy the coverage profile back: %w", err)
	}
	return nil
}

// testRunPattern returns the value of the flag -test.run.
func testRunPattern(args []string) string {
	for i, arg := range args {
		name, value, ok := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if name == "test.run" && ok {
			return value
		}
		if name == "test.run" && i+1 < len(args) {
			return args[i+1]
		}
	}
	return ""
}

// lookUpUnprivilegedUser returns the IDs of the user that runs the tests in place of root; see Main.
func lookUpUnprivilegedUser() (*syscall.Credential, error) {
	chosen := os.Getenv("PGREGENT_TEST_USER")
	name := cmp.Or(chosen, "postgres")
	u, err := user.Lookup(name)
	if err != nil && chosen == "" { // PostgreSQL is not installed, but the tests that need no server can run.
		u, err = user.Lookup("nobody")
	}
	if err != nil {
		return nil, fmt.Errorf("PostgreSQL cannot run as root and there is no user %q (install PostgreSQL, or set PGREGENT_TEST_USER): %w", name, err)
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("parse the uid of user %s: %w", name, err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("parse the gid of user %s: %w", name, err)
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
}

// childArgs removes the arguments that name files writable only by "go test", and redirects the coverage profile to
// cover. It returns the originally requested profile path.
func childArgs(args []string, cover string) (profile string, out []string) {
	for _, arg := range args {
		name, value, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case strings.HasPrefix(arg, "-") && (name == "test.testlogfile" || name == "test.gocoverdir"):
		case name == "test.coverprofile" && value != "":
			profile = value
			out = append(out, "-test.coverprofile="+cover)
		default:
			out = append(out, arg)
		}
	}
	return profile, out
}

// grantPrivileges sets up attr to grant the privileges. done releases the resources.
func grantPrivileges(attr *syscall.SysProcAttr, p Privileges, cred *syscall.Credential) (done func(), err error) {
	attr.AmbientCaps = p.Caps
	if p.Network {
		attr.Cloneflags |= syscall.CLONE_NEWNET
	}
	if !p.Cgroup {
		return func() {}, nil
	}
	mount, err := cgroup2MountPoint()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(mount, "pgregent-test-")
	if err != nil {
		return nil, fmt.Errorf("create a cgroup: %w", err)
	}
	for _, name := range []string{"", "cgroup.procs", "cgroup.threads", "cgroup.subtree_control"} {
		err = errors.Join(err, os.Chown(filepath.Join(dir, name), int(cred.Uid), int(cred.Gid)))
	}
	err = errors.Join(err, os.Chmod(dir, 0o755))
	f, openErr := os.Open(dir)
	if err = errors.Join(err, openErr); err != nil {
		_ = os.Remove(dir)
		return nil, fmt.Errorf("delegate a cgroup: %w", err)
	}
	attr.UseCgroupFD, attr.CgroupFD = true, int(f.Fd())
	return func() {
		_ = f.Close()
		_ = os.WriteFile(filepath.Join(dir, "cgroup.kill"), []byte("1"), 0)
		below, _ := filepath.Glob(filepath.Join(dir, "*", "cgroup.procs"))
		for _, b := range below {
			_ = os.Remove(filepath.Dir(b))
		}
		_ = os.Remove(dir)
	}, nil
}

// cgroup2MountPoint returns the mount point of cgroup v2.
func cgroup2MountPoint() (string, error) {
	b, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(b)) {
		left, right, _ := strings.Cut(line, " - ")
		if f := strings.Fields(left); strings.HasPrefix(right, "cgroup2 ") && len(f) > 4 {
			return f[4], nil
		}
	}
	return "", errors.New("cgroup v2 is not mounted: mount -t cgroup2 none /sys/fs/cgroup/unified")
}

// LoopbackUp brings up the loopback interface, which is down in a new network namespace.
func LoopbackUp() error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(s) }()
	r, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(s, unix.SIOCGIFFLAGS, r); err != nil {
		return err
	}
	r.SetUint16(r.Uint16() | unix.IFF_UP)
	return unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, r)
}

// procAttrForUser changes the user, and has the kernel kill the tests when "go test" kills this process.
func procAttrForUser(cred *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: cred, Pdeathsig: syscall.SIGKILL}
}

// fastTempDir returns /dev/shm if it has room and TMPDIR is unset, and otherwise "" for the system default. Tests create
// many clusters, and none needs to be durable.
func fastTempDir() string {
	const dir, minFreeBytes = "/dev/shm", 4 << 30
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < minFreeBytes {
		return ""
	}
	return dir
}

// becomeSubreaper makes orphaned descendants children of this process, so that it can wait for them.
func becomeSubreaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// reapOrphan waits for an orphaned child of a postmaster. Main makes this process a child subreaper, so it inherits such
// orphans. Without Main there is nothing to collect.
func reapOrphan(pid int) {
	for range 3000 {
		_, err := syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
		if errors.Is(err, syscall.ECHILD) && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			return
		}
		if err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			return
		}
		<-time.After(2 * time.Millisecond)
	}
}
