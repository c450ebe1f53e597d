package local

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// writeFile replaces a file atomically and durably: it writes and syncs a temporary file, renames it, and syncs the
// directory. It does nothing if the file already has the content and mode.
func writeFile(path string, content []byte, mode fs.FileMode) (changed bool, err error) {
	info, err := os.Lstat(path)
	if err == nil && info.Mode().IsRegular() && info.Mode().Perm() == mode {
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, content) {
			return false, nil
		}
	}
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+".tmp")
	if err != nil {
		return false, fmt.Errorf("write %s: %w", path, causeOfFile(err))
	}
	temp := f.Name()
	_, err = f.Write(content)
	err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		_ = os.Remove(temp)
		return false, fmt.Errorf("write %s: %w", path, causeOfFile(err))
	}
	return true, syncDir(dir)
}

// causeOfFile strips the path from a file error. The random name of a temporary file would make one recurring problem
// look like many.
func causeOfFile(err error) error {
	var path *fs.PathError
	var link *os.LinkError
	switch {
	case errors.As(err, &path):
		return path.Err
	case errors.As(err, &link):
		return link.Err
	}
	return err
}

// syncDir fsyncs a directory or a file.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	err = errors.Join(d.Sync(), d.Close())
	if err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return nil
}

// removeFile durably removes a file. A missing file is not an error.
func removeFile(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove file: %w", err)
	}
	return syncDir(filepath.Dir(path))
}

// exists reports whether path exists, without following a final symbolic link.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// fileMode returns the mode for new files: group-readable if the data directory is (initdb --allow-group-access), and
// private otherwise.
func (s *Server) fileMode() fs.FileMode {
	if info, err := os.Stat(s.cfg.DataDir); err == nil && info.Mode().Perm()&0o040 != 0 {
		return 0o640
	}
	return 0o600
}

func (s *Server) configFile() string {
	return filepath.Join(s.cfg.ConfigDir, s.cfg.ConfigBaseName+".conf")
}
func (s *Server) baseConfigFile() string {
	return filepath.Join(s.cfg.ConfigDir, s.cfg.ConfigBaseName+".base.conf")
}
func (s *Server) data(elem ...string) string {
	return filepath.Join(append([]string{s.cfg.DataDir}, elem...)...)
}

// Names of the marker files in StateDir that indicate an unfinished operation.
const (
	markRewind = "rewinding"
	markClone  = "cloning" // the data directory itself is being replaced or filled
	markInitdb = "initializing"
)

// mark durably writes a marker file before an operation whose interruption must be detectable.
func (s *Server) mark(name, text string) error {
	if err := s.writeStateFile(name, []byte(text+"\n")); err != nil {
		return fmt.Errorf("write marker file: %w", err)
	}
	return syncDir(filepath.Dir(s.cfg.StateDir))
}

// writeStateFile writes a file in StateDir.
func (s *Server) writeStateFile(name string, content []byte) error {
	if err := os.MkdirAll(s.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state directory: %w", err)
	}
	_, err := writeFile(filepath.Join(s.cfg.StateDir, name), content, 0o600)
	return err
}

func (s *Server) unmark(name string) error {
	return removeFile(filepath.Join(s.cfg.StateDir, name))
}

// marked reads a marker file. An unreadable marker counts as found.
func (s *Server) marked(name string) (text string, found bool) {
	data, err := readHead(filepath.Join(s.cfg.StateDir, name), smallFile)
	if err != nil {
		return "", !errors.Is(err, fs.ErrNotExist)
	}
	return strings.TrimSpace(string(data)), true
}

// setStandbySignal durably creates or removes standby.signal, and always removes recovery.signal. It preserves the content of
// an existing standby.signal; see restoreFile.
func (s *Server) setStandbySignal(standby bool) error {
	if err := removeFile(s.data("recovery.signal")); err != nil {
		return err
	}
	if !standby {
		return removeFile(s.data("standby.signal"))
	}
	if exists(s.data("standby.signal")) {
		return syncDir(s.cfg.DataDir)
	}
	return writeStandbySignal(s.cfg.DataDir, "")
}

// smallFile is the read limit for the small files that every observation reads.
const smallFile = 16 << 10

// readHead reads up to limit bytes of a file. It is on the polling path and avoids os.Open, which makes six extra
// system calls to find out that a regular file is not pollable.
func readHead(path string, limit int64) ([]byte, error) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	for errors.Is(err, syscall.EINTR) {
		fd, err = syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path)
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.LimitReader(f, limit))
}

// isEmptyDir reports whether a directory is missing or empty.
func isEmptyDir(path string) (bool, error) {
	entries, err := os.ReadDir(path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return err == nil && len(entries) == 0, err
}
