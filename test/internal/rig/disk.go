package rig

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// Disk is a file system on a loop device of its own, whose writes can be made to hang.
type Disk struct {
	t   testing.TB
	dir string
}

// MountDisk mounts a new file system on dir, with a copy of its contents. It needs MainWithMachines.
func MountDisk(t testing.TB, dir string) *Disk {
	t.Helper()
	image := filepath.Join(t.TempDir(), "image")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	owner := "root_owner=" + strconv.Itoa(os.Getuid()) + ":" + strconv.Itoa(os.Getgid())
	out, err := exec.Command("/sbin/mkfs.ext4", "-q", "-E", owner, "-d", dir, image, "512M").CombinedOutput()
	require.NoError(t, err, string(out))
	out, err = exec.Command("/sbin/losetup", "--find", "--show", image).CombinedOutput()
	require.NoError(t, err, string(out))
	device := string(out[:len(out)-1])
	// The kernel defers the detachment until the file system is unmounted.
	defer func() { require.NoError(t, exec.Command("/sbin/losetup", "--detach", device).Run()) }()
	require.NoError(t, unix.Mount(device, dir, "ext4", 0, ""))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	require.NoError(t, os.Remove(filepath.Join(dir, "lost+found")))
	require.NoError(t, os.Chmod(dir, 0o700))
	return &Disk{t, dir}
}

// Freeze makes all writes hang until thaw is called or the test ends. A separate process does the thawing, so that a test
// that is killed leaves no unkillable processes behind.
func (d *Disk) Freeze() (thaw func()) {
	d.t.Helper()
	cmd := exec.Command("sh", "-c", `/sbin/fsfreeze -f "$0" && { echo; read -r _; /sbin/fsfreeze -u "$0"; }`, d.dir)
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true}
	cmd.Stderr = os.Stderr
	hold, err := cmd.StdinPipe()
	require.NoError(d.t, err)
	frozen, err := cmd.StdoutPipe()
	require.NoError(d.t, err)
	require.NoError(d.t, cmd.Start())
	thaw = func() {
		_ = hold.Close()
		_ = cmd.Wait()
	}
	d.t.Cleanup(thaw)
	_, err = frozen.Read(make([]byte, 1))
	require.NoError(d.t, err, "freeze %s", d.dir)
	return thaw
}
