package onewriter

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
)

// Environment variables that name the resources prepared by root. A variable is empty if its resource is unavailable.
const (
	netEnv   = "PGREGENT_ONEWRITER_NET"   // "1" in a private network namespace
	nodesEnv = "PGREGENT_ONEWRITER_NODES" // cgroup v2 delegated to the test user
	oomEnv   = "PGREGENT_ONEWRITER_OOM"   // cgroup with a memory controller, delegated to the test user
	diskEnv  = "PGREGENT_ONEWRITER_DISK"  // dedicated file system on a loop device
)

// privileges holds what root prepares for the unprivileged test user: capabilities for some daemon variants, cgroups,
// and a disk that can be frozen. These live in private namespaces and are removed when the tests end.
type privileges struct {
	root     bool
	uid, gid int
	test     *os.File // the cgroup that the tests run in
	cleanups []func()
}

// prepare sets up the environment. It runs twice: first as root, then as the test user.
func prepare() (*privileges, error) {
	p := &privileges{}
	if os.Geteuid() != 0 {
		if os.Getenv(netEnv) != "" {
			return p, pgtest.LoopbackUp()
		}
		return p, nil
	}
	name := os.Getenv("PGREGENT_TEST_USER")
	if name == "" {
		name = "postgres"
	}
	u, err := user.Lookup(name)
	if err != nil {
		return nil, err
	}
	p.root = true
	p.uid, _ = strconv.Atoi(u.Uid)
	p.gid, _ = strconv.Atoi(u.Gid)
	// Mount in a namespace private to this thread, which its child processes inherit.
	runtime.LockOSThread()
	if err := errors.Join(unix.Unshare(unix.CLONE_NEWNS),
		unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")); err != nil {
		p.root = false
		fmt.Fprintln(os.Stderr, "onewriter: without privileges: no mount namespace:", err)
		return p, nil
	}
	for what, step := range map[string]func() error{"a delegated cgroup": p.cgroups, "a memory cgroup": p.memory,
		"a disk": p.disk} {
		if err := step(); err != nil {
			fmt.Fprintf(os.Stderr, "onewriter: no %s: %v\n", what, err)
		}
	}
	return p, os.Setenv(netEnv, "1")
}

// passCapabilities passes the capabilities for the privileged variants to the test user's process. setpriv needs CAP_SETPCAP to
// drop them for the unprivileged variants.
func (p *privileges) passCapabilities(cmd *exec.Cmd) {
	if !p.root {
		return
	}
	for _, c := range held("sys_admin", "net_admin", "sys_resource", "setpcap") {
		cmd.SysProcAttr.AmbientCaps = append(cmd.SysProcAttr.AmbientCaps, capabilities()[c])
	}
	cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWNET
	if p.test != nil {
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(p.test.Fd())
	}
}

// capabilities returns the capabilities that the variants use, keyed by their setpriv names.
func capabilities() map[string]uintptr {
	return map[string]uintptr{"sys_admin": unix.CAP_SYS_ADMIN, "net_admin": unix.CAP_NET_ADMIN,
		"sys_resource": unix.CAP_SYS_RESOURCE, "setpcap": unix.CAP_SETPCAP}
}

// held filters names to the capabilities that this process has. In a container, even root may lack some.
func held(names ...string) []string {
	b, _ := os.ReadFile("/proc/self/status")
	_, after, _ := strings.Cut(string(b), "CapPrm:")
	line, _, _ := strings.Cut(after, "\n")
	set, _ := strconv.ParseUint(strings.TrimSpace(line), 16, 64)
	return slices.DeleteFunc(names, func(name string) bool { return set&(1<<capabilities()[name]) == 0 })
}

func (p *privileges) undo() {
	for _, f := range slices.Backward(p.cleanups) {
		f()
	}
}

func (p *privileges) onCleanup(f func()) { p.cleanups = append(p.cleanups, f) }

// mounted returns the mount point of a file system type. If option is not empty, the mount must have it.
func mounted(kind, option string) (string, error) {
	b, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) > 3 && f[2] == kind && (option == "" || slices.Contains(strings.Split(f[3], ","), option)) {
			return f[1], nil
		}
	}
	return "", fmt.Errorf("%s %s is not mounted", kind, option)
}

// cgroups creates two sibling cgroups between which the test user may move processes: one for the tests, in which the
// user cannot create anything, and one delegated to the user.
func (p *privileges) cgroups() error {
	root, err := mounted("cgroup2", "")
	if err != nil {
		return err
	}
	top := filepath.Join(root, fmt.Sprintf("pgregent-test-%d", os.Getpid()))
	test, nodes := filepath.Join(top, "test"), filepath.Join(top, "nodes")
	if err := errors.Join(os.Mkdir(top, 0o755), os.Mkdir(test, 0o755), os.Mkdir(nodes, 0o755)); err != nil {
		return err
	}
	p.onCleanup(func() { removeGroups(top) })
	if err := p.chown(top+"/cgroup.procs", nodes); err != nil {
		return err
	}
	for _, file := range []string{"cgroup.procs", "cgroup.subtree_control", "cgroup.threads", "cgroup.kill"} {
		if err := p.chown(filepath.Join(nodes, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if p.test, err = os.Open(test); err != nil {
		return err
	}
	return os.Setenv(nodesEnv, nodes)
}

// memory creates a cgroup for triggering the OOM killer: next to the others with cgroup v2, or else in the v1 memory
// hierarchy. The limit is set only once, because killed processes leave some memory in use, and cgroup v1 rejects a
// limit below the current usage.
func (p *privileges) memory() error {
	onePage := []byte("4096")
	if nodes := os.Getenv(nodesEnv); nodes != "" {
		top := filepath.Dir(nodes)
		oom := filepath.Join(top, "oom")
		err := errors.Join(os.WriteFile(filepath.Join(filepath.Dir(top), "cgroup.subtree_control"), []byte("+memory"),
			0),
			os.WriteFile(filepath.Join(top, "cgroup.subtree_control"), []byte("+memory"), 0), os.Mkdir(oom, 0o755),
			os.WriteFile(oom+"/memory.max", onePage, 0), p.chown(oom+"/cgroup.procs"))
		if err == nil {
			return os.Setenv(oomEnv, oom)
		}
	}
	root, err := mounted("cgroup", "memory")
	if err != nil {
		return err
	}
	own, err := ownGroup("memory")
	if err != nil {
		return err
	}
	oom := filepath.Join(root, own, fmt.Sprintf("pgregent-test-%d", os.Getpid()))
	if err := os.Mkdir(oom, 0o755); err != nil {
		return err
	}
	p.onCleanup(func() { removeGroups(oom) })
	if err := errors.Join(os.WriteFile(oom+"/memory.limit_in_bytes", onePage, 0), p.chown(oom+"/cgroup.procs")); err != nil {
		return err
	}
	return os.Setenv(oomEnv, oom)
}

func ownGroup(controller string) (string, error) {
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(b)) {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && f[1] == controller {
			return f[2], nil
		}
	}
	return "", fmt.Errorf("this process is not in a cgroup with the %s controller", controller)
}

func (p *privileges) chown(paths ...string) error {
	var errs []error
	for _, path := range paths {
		errs = append(errs, os.Chown(path, p.uid, p.gid))
	}
	return errors.Join(errs...)
}

// removeGroups kills all processes in a cgroup tree and removes it bottom-up.
func removeGroups(top string) {
	_ = os.WriteFile(filepath.Join(top, "cgroup.kill"), []byte("1"), 0)
	for range 100 {
		var dirs []string
		_ = filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
		for _, d := range slices.Backward(dirs) {
			_ = os.Remove(d)
		}
		if _, err := os.Stat(top); err != nil {
			return
		}
		_ = unix.Nanosleep(&unix.Timespec{Nsec: 10e6}, nil)
	}
	fmt.Fprintln(os.Stderr, "onewriter: failed to remove the cgroup:", top)
}

// disk creates a file system on a loop device, which is released on unmount.
func (p *privileges) disk() error {
	dir, err := os.MkdirTemp("", "pgregent-disk")
	if err != nil {
		return err
	}
	p.onCleanup(func() { _ = os.RemoveAll(dir) })
	image, at := filepath.Join(dir, "image"), filepath.Join(dir, "mounted")
	if err := errors.Join(os.Chmod(dir, 0o755), os.Mkdir(at, 0o755), os.WriteFile(image, nil, 0o600),
		os.Truncate(image, 512<<20)); err != nil {
		return err
	}
	for _, args := range [][]string{{"mkfs.ext4", "-q", image}, {"mount", "-o", "loop", image, at}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w: %s", args, err, out)
		}
	}
	p.onCleanup(func() {
		_ = thaw(at)
		if err := unix.Unmount(at, 0); err != nil {
			fmt.Fprintln(os.Stderr, "onewriter: failed to unmount the disk:", err)
		}
	})
	if err := p.chown(at); err != nil {
		return err
	}
	return os.Setenv(diskEnv, at)
}

// The ioctl requests of fsfreeze (linux/fs.h).
const (
	fiFreeze = 0xC0045877
	fiThaw   = 0xC0045878
)

// freeze blocks all writes to a file system until thaw is called.
func freeze(path string) error { return fsRequest(path, fiFreeze) }

func thaw(path string) error { return fsRequest(path, fiThaw) }

func fsRequest(path string, request uint) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return unix.IoctlSetInt(int(f.Fd()), request, 0)
}
