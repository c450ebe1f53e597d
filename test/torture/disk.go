//go:build linux

package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// These are FIFREEZE and FITHAW from linux/fs.h, and EXT4_IOC_SHUTDOWN with its EXT4_GOING_FLAGS from linux/ext4.h.
const (
	ioctlFreeze             = 0xc0045877
	ioctlThaw               = 0xc0045878
	ioctlShutdown           = 0x8004587d
	shutdownFlushingJournal = 1
	shutdownWithoutFlushing = 2
)

// disk is an ext4 file system in an image file. It holds all changes to a machine's root file system.
type disk struct {
	image string
	dir   string // the mount point
	// canary is the content of a file that was not synced before the last power loss.
	canary string
}

// format replaces the image by an empty file system.
func (d *disk) format() error {
	_ = os.Remove(d.image)
	d.canary = ""
	return run("mkfs.ext4", "-q", "-m", "0", d.image, "3G")
}

// mount replays the journal. It fails if the last power loss kept a write that was not synced, because it then tested nothing.
func (d *disk) mount() error {
	if err := run("mount", "--mkdir", "-o", "loop,discard", d.image, d.dir); err != nil {
		return err
	}
	if kept, _ := os.ReadFile(d.canaryPath()); d.canary != "" && string(kept) == d.canary {
		return errors.New("an unsynced write has survived a power loss")
	}
	return nil
}

func (d *disk) canaryPath() string { return filepath.Join(d.dir, "canary") }

// unmount returns when the kernel has discarded its caches of the file system.
func (d *disk) unmount() error {
	if err := unix.Unmount(d.dir, unix.MNT_DETACH); err != nil {
		return err
	}
	return retry(time.Minute, func() error {
		if device, err := output("losetup", "--associated", d.image); err != nil || device != "" {
			return errors.Join(err, fmt.Errorf("the disk is still in use: %s", device))
		}
		return nil
	})
}

// cutPower stops all writes to the image, without flushing the page cache. xfstests simulates power losses this way. If the journal is
// kept, the latest renames survive, and files that were not synced can be empty.
func (d *disk) cutPower(keepsJournal bool) error {
	d.canary = rand.Text()
	_ = os.Remove(d.canaryPath()) // ext4 flushes a file that replaces another by truncation.
	if err := os.WriteFile(d.canaryPath(), []byte(d.canary), 0o600); err != nil {
		return err
	}
	if keepsJournal {
		return d.ioctl(ioctlShutdown, shutdownFlushingJournal)
	}
	return d.ioctl(ioctlShutdown, shutdownWithoutFlushing)
}

// hang blocks all writes until resume.
func (d *disk) hang() error   { return d.ioctl(ioctlFreeze, 0) }
func (d *disk) resume() error { return d.ioctl(ioctlThaw, 0) }

func (d *disk) ioctl(request uint, argument int) error {
	f, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return unix.IoctlSetPointerInt(int(f.Fd()), request, argument)
}

// fill allocates all free space until free is called.
func (d *disk) fill() (free func() error, err error) {
	f, err := os.Create(filepath.Join(d.dir, "filler"))
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	// ext4 keeps what it has allocated when it runs out of space.
	if err := unix.Fallocate(int(f.Fd()), 0, 0, 4<<30); !errors.Is(err, unix.ENOSPC) {
		return nil, fmt.Errorf("fill the disk: expected ENOSPC, got %v", err)
	}
	return func() error { return os.Remove(f.Name()) }, nil
}

// snapshot copies the mounted disk. restore puts the copy in its place, and needs the disk to be unmounted.
func (d *disk) snapshot() (restore func() error, err error) {
	if err := d.hang(); err != nil {
		return nil, err
	}
	err = errors.Join(run("cp", "--sparse=always", d.image, d.image+".snapshot"), d.resume())
	return func() error { return os.Rename(d.image+".snapshot", d.image) }, err
}
