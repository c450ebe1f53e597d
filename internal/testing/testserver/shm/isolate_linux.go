package shm

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const dir = "/dev/shm"

// Isolate gives the calling goroutine, and the processes that it starts, a private IPC namespace and an empty /dev/shm
// of the same size. The kernel frees both when the last of these processes exits. The goroutine remains locked to its
// thread, because the namespaces belong to the thread.
//
// Isolate does nothing without CAP_SYS_ADMIN. It keeps the existing /dev/shm if the working directory, an argument or
// an environment variable such as TMPDIR refers to it.
func Isolate() {
	runtime.LockOSThread()
	if unix.Unshare(unix.CLONE_NEWIPC) != nil || isShmPathInUse() {
		return
	}
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil || unix.Unshare(unix.CLONE_NEWNS) != nil {
		return
	}
	if unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "") != nil {
		return // the new mount could propagate to the host
	}
	options := fmt.Sprintf("mode=1777,size=%d", fs.Blocks*uint64(fs.Bsize))
	_ = unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, options)
}

// isShmPathInUse reports whether this process was given a path that a new /dev/shm would hide.
func isShmPathInUse() bool {
	cwd, _ := os.Getwd()
	inputs := slices.Concat([]string{cwd}, os.Args, os.Environ())
	return slices.ContainsFunc(inputs, func(s string) bool { return strings.Contains(s, dir) })
}
