package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres"
)

// Clone implements postgres.Controller. What is built in builds the copy beside the data directory, checks it, and
// exchanges the two in one step; what was there is DataDir + ".old" afterwards. An earlier ".old" goes when the
// directory that takes its place is a whole cluster. A script fills the data directory itself; see byScript. Data of
// another cluster than the one that is here is ErrSystemID.
func (s *Server) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) (err error) {
	defer wrap(&err, "clone from "+cmp.Or(from.Name, "a backup"))
	if err := s.mustBeStopped(); err != nil {
		return err
	}
	if err := s.checkCopy(ctx, from); err != nil {
		return err
	}
	s.settled.Do(func() {}) // from now on a script may be this process's own
	if err := s.endScripts(); err != nil {
		return err
	}
	if err := errors.Join(s.settleContent(), s.settleScript()); err != nil {
		return err
	}
	relocated := s.relocatedDirs()
	if err := s.copyByAny(ctx, from, progress); err != nil {
		return err
	}
	s.warnOfLostLinks(relocated)
	for _, name := range []string{markClone, markRewind, markInitdb} {
		err = errors.Join(err, s.unmark(name))
	}
	return errors.Join(err, s.remember())
}

// methodsOf are the ways to copy a source.
func methodsOf(from postgres.Source) []postgres.Method {
	if from.Host == "" {
		return postgres.WithoutLeader(from.Methods)
	}
	if len(from.Methods) == 0 {
		return postgres.Methods{}.Named(nil)
	}
	return from.Methods
}

// copyByAny tries the methods in their order. The error has what was wrong with each.
func (s *Server) copyByAny(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	err := errors.New("there is no server to copy, and no method that needs none (no_leader)")
	failed := ""
	for i, m := range methodsOf(from) {
		report := func(p postgres.Progress) {
			if progress != nil {
				p.Method, p.Failed = m.Name, failed
				progress(p)
			}
		}
		report(postgres.Progress{})
		if err = s.copyBy(ctx, m, from, report); err == nil {
			return nil
		}
		err = fmt.Errorf("%s: %w", m.Name, err)
		if failed != "" {
			err = fmt.Errorf("%s; %w", failed, err)
		}
		if ctx.Err() != nil {
			return err
		}
		failed = err.Error()
		s.log.WarnContext(ctx, "data could not be got", "method", m.Name, "number", i+1, "error", err)
	}
	return err
}

// copyBy gets the data by one method, and puts it into place.
func (s *Server) copyBy(ctx context.Context, m postgres.Method, from postgres.Source,
	progress func(postgres.Progress)) error {
	if err := s.checkMethod(ctx, m, from); err != nil {
		return err
	}
	if m.Command() != "" {
		return s.byScript(ctx, m, from)
	}
	if err := s.prepareClone(); err != nil {
		return err
	}
	work, err := s.workDir()
	if err != nil {
		return err
	}
	if work.inPlace {
		if err := s.mark(markClone, "in place"); err != nil {
			return err
		}
	}
	var outside outsideDirs
	if m.Name == "pgbackrest" {
		outside, err = s.fromBackRest(ctx, m, from, work.path, progress)
	} else {
		outside, err = s.basebackup(ctx, from, work.path, progress)
	}
	if err == nil {
		err = s.checkCopyComplete(work.path)
	}
	if err != nil {
		err = errors.Join(err, work.remove(), outside.remove())
		if work.inPlace {
			err = errors.Join(err, s.unmark(markClone))
		}
		return err
	}
	return s.putInPlace(work, outside)
}

// checkSource asks the source who it is before anything is touched, which also shows a wrong password at once.
func (s *Server) checkSource(ctx context.Context, from postgres.Source) error {
	line, err := s.Identify(ctx, from)
	if err != nil {
		return err
	}
	if from.SystemID != "" && from.SystemID != line.SystemID {
		return fmt.Errorf("%w: %s is of cluster %s, and this is %s", postgres.ErrSystemID, from.Name, line.SystemID,
			from.SystemID)
	}
	if here, err := readControl(s.cfg.DataDir); err == nil && here.SystemID != line.SystemID {
		return fmt.Errorf("%w: %s is of cluster %s and %s has cluster %s", postgres.ErrSystemID, s.cfg.DataDir,
			here.SystemID, from.Name, line.SystemID)
	}
	return nil
}

func (s *Server) oldDir() string { return s.cfg.DataDir + ".old" }

// prepareClone removes what earlier attempts left, and makes room: the earlier copy goes first when the data directory
// is a whole cluster, because that is the copy that is kept.
func (s *Server) prepareClone() error {
	if err := s.removeUnfinished(); err != nil {
		return err
	}
	if text, found := s.marked(markClone); found && text == "in place" {
		return removeContent(s.cfg.DataDir)
	}
	if state, _, _ := s.dataState(); state != postgres.DataReady {
		return nil // not a whole cluster: an earlier copy may be the better one
	}
	for _, old := range []string{s.oldDir(), s.data(oldInside)} {
		if exists(old) {
			s.log.Info("an earlier copy of the data directory is removed to make room for a new one", "path", old)
			if err := os.RemoveAll(old); err != nil {
				return err
			}
		}
	}
	return nil
}

// basebackup runs pg_basebackup into dir and checks the result.
func (s *Server) basebackup(ctx context.Context, from postgres.Source, dir string,
	progress func(postgres.Progress)) (outsideDirs, error) {
	outside, err := s.outsideOf(ctx, from)
	if err == nil {
		err = outside.remove()
	}
	if err != nil {
		return outside, err
	}
	env, remove, err := s.toolPass(s.as(replication), from.Host, from.Port)
	if err != nil {
		return outside, err
	}
	defer remove()
	// Not under this member's name: the part of pg_basebackup that receives WAL says how far it has flushed that, and
	// would acknowledge commits for a standby that does not exist yet, and perhaps never will.
	info := append(s.login(s.as(replication), from.Host, from.Port, ""),
		keyword{"application_name", "pg_basebackup"}) // the last one counts
	args := []string{"--pgdata=" + dir, "-X", "stream", "--no-password", "--progress", "--dbname=" + info.String()}
	if optionValue(s.cfg.BasebackupOptions, "checkpoint") == "" {
		args = append(args, "--checkpoint=fast") // a spread one takes minutes
	}
	for _, option := range s.cfg.BasebackupOptions {
		if !outside.replaces(option) {
			args = append(args, option)
		}
	}
	args = append(args, outside.options()...)
	reader := progressReader(progress)
	if _, err := s.run(ctx, tool{program: "pg_basebackup", args: args, env: env, lines: reader,
		idle: s.cfg.CopyIdle}); err != nil {
		return outside, noSpace(err, dir)
	}
	if err := s.verifyBackup(ctx, dir); err != nil {
		return outside, err
	}
	if err := removeFile(filepath.Join(dir, "recovery.signal")); err != nil {
		return outside, err
	}
	return outside, makeSignal(dir, copied)
}

// noSpace adds what to do to an error of a full disk.
func noSpace(err error, dir string) error {
	if err == nil {
		return nil
	}
	if strings.Contains(err.Error(), syscall.ENOSPC.Error()) || strings.Contains(err.Error(), "No space left") {
		return fmt.Errorf("the file system of %s is full, a copy needs as much space as the data directory of the source: %w", dir, err)
	}
	return err
}

// verifyBackup compares the copy with the manifest that came with it (hazard D3).
func (s *Server) verifyBackup(ctx context.Context, dir string) error {
	program, found := s.programs["pg_verifybackup"]
	if !found || s.cfg.VerifyBackup == "off" || slices.Contains(s.cfg.BasebackupOptions, "--no-manifest") {
		return nil
	}
	args := []string{"--no-parse-wal", "--quiet"}
	if s.cfg.VerifyBackup == "sizes" {
		args = append(args, "--skip-checksums")
	}
	if _, err := s.run(ctx, tool{program: program, args: append(args, dir)}); err != nil {
		return fmt.Errorf("the copy is not what its manifest says: %w", err)
	}
	return nil
}

// progressReader reads the lines "  12345/67890 kB (18%), 0/1 tablespace" that pg_basebackup writes.
func progressReader(progress func(postgres.Progress)) func(string) {
	if progress == nil {
		return nil
	}
	return func(line string) {
		var done, total uint64
		if _, err := fmt.Sscanf(line, "%d/%d kB", &done, &total); err == nil {
			progress(postgres.Progress{DoneBytes: done << 10, TotalBytes: total << 10})
		}
	}
}

// putInPlace makes the finished copy the data directory. With RENAME_EXCHANGE there is no moment without a data
// directory; without it, or when folders outside have to change places too, a marker says that the directory may be
// half-way.
func (s *Server) putInPlace(w work, outside outsideDirs) error {
	if w.inPlace {
		return errors.Join(outside.swap(s, w.path), syncDir(w.path))
	}
	parent := filepath.Dir(s.cfg.DataDir)
	if len(outside) > 0 {
		if err := s.mark(markClone, "swap"); err != nil {
			return err
		}
		if err := outside.swap(s, w.path); err != nil {
			return err
		}
	}
	if isInside(w.path) {
		return s.replaceContent()
	}
	if empty, err := isEmptyDir(s.cfg.DataDir); err != nil {
		return err
	} else if empty {
		return w.moveInto(s)
	}
	if err := os.RemoveAll(s.oldDir()); err != nil {
		return fmt.Errorf("remove the earlier copy: %w", err)
	}
	if err := os.Rename(w.path, s.oldDir()); err != nil {
		return fmt.Errorf("put the new directory into place: %w", err)
	}
	if err := syncDir(parent); err != nil {
		return err
	}
	err := unix.Renameat2(unix.AT_FDCWD, s.oldDir(), unix.AT_FDCWD, s.cfg.DataDir, unix.RENAME_EXCHANGE)
	if err != nil {
		err = s.swapByRename()
	}
	if err != nil {
		return fmt.Errorf("put the new directory into place: %w", err)
	}
	s.log.Info("the data directory was replaced", "earlier", s.oldDir())
	return syncDir(parent)
}

// swapByRename does in three steps what RENAME_EXCHANGE does in one, for file systems that cannot.
func (s *Server) swapByRename() error {
	if err := s.mark(markClone, "swap"); err != nil {
		return err
	}
	next := s.cfg.DataDir + ".new-000000000000"
	return errors.Join(os.Rename(s.oldDir(), next), os.Rename(s.cfg.DataDir, s.oldDir()),
		os.Rename(next, s.cfg.DataDir))
}
