package local

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
)

// Initdb implements postgres.Bootstrapper. It builds the cluster next to the data directory and renames it into place, so
// the data directory never holds a partial cluster. It appends BootstrapHBA to pg_hba.conf and creates standby.signal,
// which every stopped data directory has so that it cannot start as a primary by accident.
func (s *Server) Initdb(ctx context.Context, progress func(postgres.Progress)) (err error) {
	defer op.Wrap(&err, cmp.Or(s.cfg.Bootstrap.Name, "initdb"))
	if err := s.killScripts(); err != nil {
		return err
	}
	if text, found := s.marked(markInitdb); found && text == fromBackup && s.mustBeStopped() == nil {
		if err := fsutil.RemoveContent(s.cfg.DataDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := s.checkInitdb(); err != nil {
		return err
	}
	if m := s.cfg.Bootstrap; m.Name != "" && m.Name != "initdb" {
		return s.restoreCluster(ctx, m, progress)
	}
	if err := s.removeUnfinished(); err != nil {
		return err
	}
	waldir := optionValue(s.cfg.InitdbOptions, "waldir")
	if err := s.emptyWALDir(waldir); err != nil {
		return err
	}
	if err := s.mark(markInitdb, waldir); err != nil {
		return err
	}
	work, err := s.newStagingDir()
	if err != nil {
		return err
	}
	if err := s.runInitdb(ctx, work.path); err != nil {
		return errors.Join(err, work.remove(), s.emptyWALDir(waldir), s.unmark(markInitdb))
	}
	if err := work.moveInto(s); err != nil {
		return err
	}
	return s.unmark(markInitdb)
}

// checkInitdb returns an error if initdb could endanger existing data.
func (s *Server) checkInitdb() error {
	if err := s.mustBeStopped(); err != nil {
		return err
	}
	empty, err := fsutil.IsEmptyDir(s.cfg.DataDir)
	if err != nil {
		return err
	}
	if !empty {
		return fmt.Errorf("%w: %s is not empty", postgres.ErrDataDir, s.cfg.DataDir)
	}
	if id, found := s.marked(systemIDFile); found {
		return fmt.Errorf("%w: this member previously held the data of cluster %s, but %s is now empty; "+
			"check that its file system is mounted, or remove %s to initialize a new cluster",
			postgres.ErrDataDir, id, s.cfg.DataDir, filepath.Join(s.cfg.StateDir, systemIDFile))
	}
	return nil
}

// systemIDFile is the file in StateDir that holds the system identifier of this member's current or last cluster.
const systemIDFile = "system-id"

// saveSystemID records the member's system identifier, so that an unmounted data directory is not mistaken for that of a
// new member (hazard D2).
func (s *Server) saveSystemID() error {
	c, err := readControl(s.cfg.DataDir)
	if err != nil {
		return err
	}
	return s.mark(systemIDFile, c.SystemID)
}

// emptyWALDir ensures that an external WAL directory is empty. It deletes content only if the marker shows that
// pgregent's own initdb created it.
func (s *Server) emptyWALDir(waldir string) error {
	if waldir == "" {
		return nil
	}
	empty, err := fsutil.IsEmptyDir(waldir)
	if err != nil || empty {
		return err
	}
	if left, found := s.marked(markInitdb); !found || left != waldir {
		return fmt.Errorf("the waldir directory %s is not empty", waldir)
	}
	return fsutil.RemoveContent(waldir)
}

func optionValue(options []string, name string) string {
	for _, o := range options {
		if value, found := strings.CutPrefix(o, "--"+name+"="); found {
			return value
		}
	}
	return ""
}

// runInitdb creates the cluster in dir.
func (s *Server) runInitdb(ctx context.Context, dir string) error {
	options, hba := s.cfg.InitdbOptions, s.cfg.BootstrapHBA
	if hba == nil {
		// Other members need these lines to clone this one. initdb's default is to trust all local connections.
		hba = []string{"host all all all scram-sha-256", "host replication all all scram-sha-256"}
		if len(options) == 0 && s.credentials(superuser).Password != "" {
			options = []string{"--auth=scram-sha-256", "--data-checksums"}
		}
	}
	args := append([]string{"--pgdata=" + dir, "--username=" + s.credentials(superuser).Username}, options...)
	if password := s.credentials(superuser).Password; password != "" {
		path, remove, err := s.secretFile(password + "\n")
		if err != nil {
			return err
		}
		defer remove()
		args = append(args, "--pwfile="+path)
	}
	// A new cluster takes its locale from the environment, so initdb must inherit it.
	if _, err := s.run(ctx, tool{program: "initdb", args: args, locale: true}); err != nil {
		return err
	}
	if err := fsutil.AppendLines(filepath.Join(dir, "pg_hba.conf"), hba...); err != nil {
		return err
	}
	return writeStandbySignal(dir, "")
}

// writeStandbySignal writes standby.signal in dir. content is copiedMarker, an encoded restoreFile, or empty.
func writeStandbySignal(dir, content string) error {
	info, err := os.Stat(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return err
	}
	_, err = fsutil.WriteFile(filepath.Join(dir, "standby.signal"), []byte(content), info.Mode().Perm())
	return err
}

// stagingDir is the directory in which a new data directory is built.
type stagingDir struct {
	path    string
	inPlace bool // path is the data directory itself, which cannot be renamed
}

// newStagingDir creates the staging directory next to the data directory. If the parent is not writable or the data directory
// is a mount point, it uses the data directory itself if empty, or else a subdirectory.
func (s *Server) newStagingDir() (stagingDir, error) {
	path := s.cfg.DataDir + ".new-" + rand.Text()[:12]
	err := os.MkdirAll(filepath.Dir(path), 0o700)
	if err == nil {
		err = os.Mkdir(path, 0o700)
	}
	if err == nil && !fsutil.IsMountPoint(s.cfg.DataDir) {
		return stagingDir{path: path}, nil
	}
	_ = os.Remove(path) // it may not exist
	if !fsutil.Exists(s.cfg.DataDir) {
		return stagingDir{}, fmt.Errorf("cannot create %s because its parent directory is not writable: %w",
			s.cfg.DataDir, cmp.Or(err, errors.New("mount point")))
	}
	if empty, _ := fsutil.IsEmptyDir(s.cfg.DataDir); !empty {
		path := s.data(newInside)
		return stagingDir{path: path}, errors.Join(os.RemoveAll(path), os.Mkdir(path, 0o700))
	}
	return stagingDir{path: s.cfg.DataDir, inPlace: true}, os.Chmod(s.cfg.DataDir, 0o700)
}

// remove deletes the staged files.
func (w stagingDir) remove() error {
	if w.inPlace {
		return fsutil.RemoveContent(w.path)
	}
	return os.RemoveAll(w.path)
}

// moveInto renames the finished directory to the data directory, which must be empty or missing.
func (w stagingDir) moveInto(s *Server) error {
	if w.inPlace {
		return fsutil.Sync(w.path)
	}
	// The system call can replace an empty directory; os.Rename cannot.
	if err := syscall.Rename(w.path, s.cfg.DataDir); err != nil {
		return errors.Join(fmt.Errorf("install the new data directory: %w", err), w.remove())
	}
	return fsutil.Sync(filepath.Dir(s.cfg.DataDir))
}

// removeUnfinished deletes the staging directories and password files of an interrupted initdb or base backup (hazard
// D3). Their names are distinctive, so nothing else matches.
func (s *Server) removeUnfinished() error {
	s.removing.Wait()
	s.removeStalePassFiles()
	return s.removeAll(s.unfinished())
}

func (s *Server) unfinished() []string {
	left, _ := filepath.Glob(fsutil.GlobEscape(s.cfg.DataDir) + ".new-????????????")
	if fsutil.Exists(s.data(newInside)) {
		left = append(left, s.data(newInside))
	}
	return left
}

func (s *Server) removeAll(left []string) (err error) {
	for _, path := range left {
		s.log.Info("removing an incomplete directory", "path", path)
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}
