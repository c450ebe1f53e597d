package fsutil

import (
	"os"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// TestIsMountPoint covers the cases in which device numbers mislead.
func TestIsMountPoint(t *testing.T) {
	dir := t.TempDir()
	runtime.LockOSThread() // The thread ends with the test, and its mount namespace with it.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		t.Skipf("cannot create a mount namespace: %v", err)
	}
	require.NoError(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	mount := func(source, target, kind string, flags uintptr, options string) {
		require.NoError(t, os.MkdirAll(target, 0o700))
		require.NoError(t, unix.Mount(source, target, kind, flags, options))
		t.Cleanup(func() { require.NoError(t, unix.Unmount(target, 0)) })
	}

	mount("tmpfs", dir+"/lower", "tmpfs", 0, "")
	mount("tmpfs", dir+"/top", "tmpfs", 0, "")
	for _, name := range []string{"upper", "work", "source"} {
		require.NoError(t, os.Mkdir(dir+"/top/"+name, 0o700))
	}
	mount(dir+"/top/source", dir+"/top/bind", "", unix.MS_BIND, "")
	mount("overlay", dir+"/overlay", "overlay", 0, "xino=off,lowerdir="+dir+"/lower,upperdir="+dir+"/top/upper,workdir="+dir+"/top/work")
	require.NoError(t, os.WriteFile(dir+"/overlay/file", nil, 0o600))

	for path, want := range map[string]bool{
		"top": true, "top/bind": true, "overlay": true, "top/source": false, "overlay/file": false, "missing": false,
	} {
		require.Equal(t, want, IsMountPoint(dir+"/"+path), path)
	}
}
