//go:build linux

// Package fileowner lets root change the files of a member without taking them from the user who runs the agent.
package fileowner

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

// RunAsOwner calls f as the owner of dir, or of its parent if dir does not exist. It changes the user only if the caller is
// root. Files that f creates thus belong to the agent's user, and a link planted by that user cannot redirect root.
//
// The user changes for the whole process, so nothing else may use files or call RunAsOwner until f has returned.
func RunAsOwner(dir string, f func() error) (err error) {
	if os.Geteuid() != 0 {
		return f()
	}
	owner, err := ownerOf(dir)
	if errors.Is(err, fs.ErrNotExist) {
		owner, err = ownerOf(filepath.Dir(dir))
	}
	if err != nil || owner.Uid == 0 {
		return fmt.Errorf("create the directory %s, owned by the user who runs the agent", dir)
	}
	// The saved IDs allow the way back. A program that f executes does not inherit them.
	uid, gid, rootGID := int(owner.Uid), int(owner.Gid), os.Getegid()
	groups, err := syscall.Getgroups()
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, syscall.Setresuid(0, 0, 0), syscall.Setresgid(rootGID, rootGID, rootGID), syscall.Setgroups(groups))
	}()
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setresgid(gid, gid, rootGID), syscall.Setresuid(uid, uid, 0)); err != nil {
		return fmt.Errorf("switch to the owner of %s: %w", dir, err)
	}
	return f()
}

func ownerOf(path string) (*syscall.Stat_t, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	return info.Sys().(*syscall.Stat_t), nil
}

// ReplaceWithBackup replaces a file atomically and keeps its owner and mode. The previous contents are saved
// under the name backup.
func ReplaceWithBackup(file, backup string, contents []byte) error {
	previous, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	stat, err := ownerOf(file)
	if err != nil {
		return err
	}
	write := func(name string, data []byte) error {
		return atomicfile.WriteOwned(name, data, fs.FileMode(stat.Mode).Perm(), int(stat.Uid), int(stat.Gid))
	}
	if err := write(backup, previous); err != nil {
		return err
	}
	return write(file, contents)
}
