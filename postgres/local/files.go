package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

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
	return fsutil.Sync(filepath.Dir(s.cfg.StateDir))
}

// writeStateFile writes a file in StateDir.
func (s *Server) writeStateFile(name string, content []byte) error {
	if err := os.MkdirAll(s.cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("create state directory: %w", err)
	}
	_, err := fsutil.WriteFile(filepath.Join(s.cfg.StateDir, name), content, 0o600)
	return err
}

func (s *Server) unmark(name string) error {
	return fsutil.RemoveFile(filepath.Join(s.cfg.StateDir, name))
}

// marked reads a marker file. An unreadable marker counts as found.
func (s *Server) marked(name string) (text string, found bool) {
	data, err := fsutil.ReadHead(filepath.Join(s.cfg.StateDir, name), fsutil.SmallFile)
	if err != nil {
		return "", !errors.Is(err, fs.ErrNotExist)
	}
	return strings.TrimSpace(string(data)), true
}

// setStandbySignal durably creates or removes standby.signal, and always removes recovery.signal. It preserves the content of
// an existing standby.signal; see restoreFile.
func (s *Server) setStandbySignal(standby bool) error {
	if err := fsutil.RemoveFile(s.data("recovery.signal")); err != nil {
		return err
	}
	if !standby {
		return fsutil.RemoveFile(s.data("standby.signal"))
	}
	if fsutil.Exists(s.data("standby.signal")) {
		return fsutil.Sync(s.cfg.DataDir)
	}
	return writeStandbySignal(s.cfg.DataDir, "")
}
