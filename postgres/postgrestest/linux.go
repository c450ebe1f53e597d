package postgrestest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// privileged sets up attr to grant the privileges. done releases the resources.
func privileged(attr *syscall.SysProcAttr, p Privileges, cred *syscall.Credential) (done func(), err error) {
	attr.AmbientCaps = p.Caps
	if p.Network {
		attr.Cloneflags |= syscall.CLONE_NEWNET
	}
	if !p.Cgroup {
		return func() {}, nil
	}
	mount, err := cgroup2()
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

// cgroup2 returns the mount point of cgroup v2.
func cgroup2() (string, error) {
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

// serverAttr gives a postmaster a session of its own, and has the kernel kill it when the test process dies.
func serverAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

// userAttr changes the user, and has the kernel kill the tests when "go test" kills this process.
func userAttr(cred *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: cred, Pdeathsig: syscall.SIGKILL}
}

// fastTempDir returns /dev/shm if it has room and TMPDIR is unset, and otherwise "" for the system default. Tests create
// many clusters, and none needs to be durable.
func fastTempDir() string {
	const dir, enough = "/dev/shm", 4 << 30
	var fs syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < enough {
		return ""
	}
	return dir
}

// reap waits for an orphaned child of a postmaster. Main makes this process a child subreaper, so it inherits such
// orphans. Without Main there is nothing to collect.
func reap(pid int) {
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

// becomeSubreaper makes orphaned descendants children of this process, so that it can wait for them.
func becomeSubreaper() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }
