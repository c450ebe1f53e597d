package fence

import (
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// cgroup is a control group for PostgreSQL, nested in the guard's. One write to cgroup.kill kills all its processes,
// including one that is being forked (kernel commit 661ee6281820). It requires cgroup v2, Linux 5.14, and a cgroup
// delegated to the guard's user (systemd: Delegate=yes). A nil cgroup does nothing.
//
// Each postmaster gets a new cgroup, for two reasons. systemd removes an empty one when it restarts the agent's unit. And
// since 6.12 (observed on 6.18), Linux immediately kills a process that enters a killed cgroup with CLONE_INTO_CGROUP,
// because it compares the cgroup's kill counter with that of the parent's cgroup.
type cgroup struct {
	path     string
	dir      *os.File // for CLONE_INTO_CGROUP
	killFile *os.File // cgroup.kill
}

// newCgroup creates a cgroup and removes those left by earlier guards of the same directory. unique must differ from
// all their names.
func newCgroup(guardDir, unique string) (*cgroup, error) {
	own, err := ownCgroupDir()
	if err != nil {
		return nil, err
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(guardDir))
	prefix := filepath.Join(own, fmt.Sprintf("pgregent-%x-", h.Sum64()))
	earlier, _ := filepath.Glob(prefix + "*")
	for _, e := range earlier {
		_ = os.Remove(e) // fails if it is not empty
	}
	c := &cgroup{path: prefix + unique}
	if err := os.Mkdir(c.path, 0o755); err != nil {
		return nil, fmt.Errorf("cannot create a cgroup for PostgreSQL under %s: %w", own, errors.Unwrap(err))
	}
	if err := unix.Access(filepath.Join(own, "cgroup.procs"), unix.W_OK); err != nil {
		c.remove() // moving a process requires write access to its current cgroup
		return nil, fmt.Errorf("cannot create a cgroup for PostgreSQL: %s is not delegated: %w", own, err)
	}
	if c.dir, err = os.Open(c.path); err == nil {
		c.killFile, err = os.OpenFile(filepath.Join(c.path, "cgroup.kill"), os.O_WRONLY, 0)
	}
	if err != nil {
		c.remove()
		return nil, fmt.Errorf("cannot create a cgroup for PostgreSQL: %w", err)
	}
	return c, nil
}

// ownCgroupDir returns the directory of the guard's cgroup in the v2 hierarchy.
func ownCgroupDir() (string, error) {
	b, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return "", err
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(b)) {
		path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !ok {
			continue
		}
		for mount := range strings.Lines(string(mounts)) {
			left, right, _ := strings.Cut(mount, " - ")
			f := strings.Fields(left)
			if !strings.HasPrefix(right, "cgroup2 ") || len(f) < 5 {
				continue
			}
			if below, err := filepath.Rel(f[3], path); err == nil && !strings.HasPrefix(below, "..") {
				return filepath.Join(f[4], below), nil
			}
		}
	}
	return "", fmt.Errorf("cannot create a cgroup for PostgreSQL: cgroup v2 is not mounted")
}

// kill sends SIGKILL to all processes in the cgroup without waiting for them.
func (c *cgroup) kill() {
	if c != nil {
		_, _ = c.killFile.WriteAt([]byte("1"), 0)
	}
}

// descriptor returns the file descriptor for CLONE_INTO_CGROUP.
func (c *cgroup) descriptor() (fd int, ok bool) {
	if c == nil {
		return 0, false
	}
	return int(c.dir.Fd()), true
}

// hasProcesses reports whether the cgroup contains a process.
func (c *cgroup) hasProcesses() bool {
	if c == nil {
		return false
	}
	b, err := os.ReadFile(filepath.Join(c.path, "cgroup.events"))
	return err == nil && strings.Contains(string(b), "populated 1")
}

// remove deletes the cgroup. One that is not empty remains for the next guard to clean up.
func (c *cgroup) remove() {
	if c == nil {
		return
	}
	if c.dir != nil {
		_ = c.dir.Close()
	}
	if c.killFile != nil {
		_ = c.killFile.Close()
	}
	_ = os.Remove(c.path)
}
