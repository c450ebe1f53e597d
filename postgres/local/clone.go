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

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
)

// Clone implements postgres.Cloner. Built-in methods build the copy next to the data directory, verify it, and swap
// the two atomically. A script fills the data directory directly.
//
// The previous data is kept as DataDir + ".old". An earlier ".old" is deleted if a complete cluster takes its place.
// Clone returns ErrSystemID if the source belongs to a different cluster than the local data.
func (s *Server) Clone(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) (err error) {
	defer op.Wrap(&err, "clone from "+cmp.Or(from.Name, "a backup"))
	if err := s.mustBeStopped(); err != nil {
		return err
	}
	if err := s.checkCopy(ctx, from); err != nil {
		return err
	}
	s.crashCleanup.Do(func() {}) // skip crash cleanup: from now on, a running script may be ours
	if err := s.killScripts(); err != nil {
		return err
	}
	if err := errors.Join(s.recoverContentSwap(), s.rollBackScript()); err != nil {
		return err
	}
	relocated := s.relocatedDirs()
	if err := s.cloneWithFallback(ctx, from, progress); err != nil {
		return err
	}
	s.warnOfLostLinks(relocated)
	for _, name := range []string{markClone, markRewind, markInitdb} {
		err = errors.Join(err, s.unmark(name))
	}
	return errors.Join(err, s.saveSystemID())
}

// methodsOf returns the methods that apply to a source.
func methodsOf(from postgres.Source) []postgres.Method {
	if from.Host == "" {
		return postgres.WithoutLeader(from.Methods)
	}
	if len(from.Methods) == 0 {
		return postgres.Methods{}.Named(nil)
	}
	return from.Methods
}

// cloneWithFallback tries the methods in order until one succeeds. The error includes the failure of each.
func (s *Server) cloneWithFallback(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) error {
	err := errors.New("no source server is available, and no method in create_replica_methods has no_leader set")
	failed := ""
	for i, m := range methodsOf(from) {
		report := func(p postgres.Progress) {
			if progress != nil {
				p.Method, p.Failed = m.Name, failed
				progress(p)
			}
		}
		report(postgres.Progress{})
		if err = s.cloneWith(ctx, m, from, report); err == nil {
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
		s.log.WarnContext(ctx, "replica creation method failed", "method", m.Name, "attempt", i+1, "error", err)
	}
	return err
}

// cloneWith clones with one method and installs the result.
func (s *Server) cloneWith(ctx context.Context, m postgres.Method, from postgres.Source,
	progress func(postgres.Progress)) error {
	if err := s.checkMethod(ctx, m, from); err != nil {
		return err
	}
	if m.Command() != "" {
		return s.cloneWithScript(ctx, m, from)
	}
	if err := s.prepareClone(); err != nil {
		return err
	}
	work, err := s.newStagingDir()
	if err != nil {
		return err
	}
	if work.inPlace {
		if err := s.mark(markClone, "in place"); err != nil {
			return err
		}
	}
	var external externalDirs
	if m.Name == "pgbackrest" {
		external, err = s.fromBackRest(ctx, m, from, work.path, progress)
	} else {
		external, err = s.basebackup(ctx, from, work.path, progress)
	}
	if err == nil {
		err = s.checkCopyComplete(work.path)
	}
	if err != nil {
		err = errors.Join(err, work.remove(), external.remove())
		if work.inPlace {
			err = errors.Join(err, s.unmark(markClone))
		}
		return err
	}
	return s.installClone(work, external)
}

// checkSource verifies the source's system identifier before anything is modified. It also detects a wrong password
// early.
func (s *Server) checkSource(ctx context.Context, from postgres.Source) error {
	line, err := s.Identify(ctx, from)
	if err != nil {
		return err
	}
	if from.SystemID != "" && from.SystemID != line.SystemID {
		return fmt.Errorf("%w: %s has system identifier %s, but the cluster has %s", postgres.ErrSystemID, from.Name, line.SystemID,
			from.SystemID)
	}
	if here, err := readControl(s.cfg.DataDir); err == nil && here.SystemID != line.SystemID {
		return fmt.Errorf("%w: %s has system identifier %s, but %s has %s", postgres.ErrSystemID, s.cfg.DataDir,
			here.SystemID, from.Name, line.SystemID)
	}
	return nil
}

func (s *Server) oldDir() string { return s.cfg.DataDir + ".old" }

// prepareClone removes the leftovers of earlier attempts. If the data directory is a complete cluster, it becomes the
// preserved copy, so the earlier copy is deleted first to free space.
func (s *Server) prepareClone() error {
	if err := s.removeUnfinished(); err != nil {
		return err
	}
	if text, found := s.marked(markClone); found && text == "in place" {
		return fsutil.RemoveContent(s.cfg.DataDir)
	}
	if state, _, _ := s.dataState(); state != postgres.DataReady {
		return nil // not a complete cluster: the earlier copy may be better
	}
	for _, old := range []string{s.oldDir(), s.data(oldInside)} {
		if fsutil.Exists(old) {
			s.log.Info("removing the previous copy of the data directory to free disk space", "path", old)
			if err := os.RemoveAll(old); err != nil {
				return err
			}
		}
	}
	return nil
}

// basebackup runs pg_basebackup into dir and checks the result.
func (s *Server) basebackup(ctx context.Context, from postgres.Source, dir string,
	progress func(postgres.Progress)) (externalDirs, error) {
	external, err := s.externalDirsOf(ctx, from)
	if err == nil {
		err = external.remove()
	}
	if err != nil {
		return external, err
	}
	env, remove, err := s.toolPassFile(s.credentials(replication), from.Host, from.Port)
	if err != nil {
		return external, err
	}
	defer remove()
	// Do not use the member's name. pg_basebackup's WAL streamer reports its flush position, and would acknowledge
	// commits for a standby that does not exist yet and may never exist.
	info := append(s.connInfo(s.credentials(replication), from.Host, from.Port, ""),
		keyword{"application_name", "pg_basebackup"}) // the last occurrence wins
	args := []string{"--pgdata=" + dir, "-X", "stream", "--no-password", "--progress", "--dbname=" + info.String()}
	if optionValue(s.cfg.BasebackupOptions, "checkpoint") == "" {
		args = append(args, "--checkpoint=fast") // a spread checkpoint takes minutes
	}
	for _, option := range s.cfg.BasebackupOptions {
		if !external.replaces(option) {
			args = append(args, option)
		}
	}
	args = append(args, external.options()...)
	reader := progressReader(progress)
	if _, err := s.run(ctx, tool{program: "pg_basebackup", args: args, env: env, lines: reader,
		stallTimeout: s.cfg.CopyIdle}); err != nil {
		return external, explainNoSpace(err, dir)
	}
	if err := s.verifyBackup(ctx, dir); err != nil {
		return external, err
	}
	if err := fsutil.RemoveFile(filepath.Join(dir, "recovery.signal")); err != nil {
		return external, err
	}
	return external, writeStandbySignal(dir, copiedMarker)
}

// explainNoSpace adds advice to a disk-full error.
func explainNoSpace(err error, dir string) error {
	if err == nil {
		return nil
	}
	if strings.Contains(err.Error(), syscall.ENOSPC.Error()) || strings.Contains(err.Error(), "No space left") {
		return fmt.Errorf("the file system of %s is full; a clone needs as much free space as the source's data directory: %w", dir, err)
	}
	return err
}

// verifyBackup checks the copy against its backup manifest (hazard D3).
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
		return fmt.Errorf("the base backup does not match its manifest: %w", err)
	}
	return nil
}

// progressReader parses the progress lines of pg_basebackup and pg_rewind, which begin with "12345/67890 kB".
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

// installClone installs the finished copy as the data directory. RENAME_EXCHANGE makes that atomic. Without it, or if
// external directories must be swapped too, a marker records that the swap may be incomplete.
func (s *Server) installClone(w stagingDir, external externalDirs) error {
	if w.inPlace {
		return errors.Join(external.swap(s, w.path), fsutil.Sync(w.path))
	}
	parent := filepath.Dir(s.cfg.DataDir)
	if len(external) > 0 {
		if err := s.mark(markClone, "swap"); err != nil {
			return err
		}
		if err := external.swap(s, w.path); err != nil {
			return err
		}
	}
	if isInside(w.path) {
		return s.replaceContent()
	}
	if empty, err := fsutil.IsEmptyDir(s.cfg.DataDir); err != nil {
		return err
	} else if empty {
		return w.moveInto(s)
	}
	if err := os.RemoveAll(s.oldDir()); err != nil {
		return fmt.Errorf("remove the previous copy of the data directory: %w", err)
	}
	if err := os.Rename(w.path, s.oldDir()); err != nil {
		return fmt.Errorf("install the new data directory: %w", err)
	}
	if err := fsutil.Sync(parent); err != nil {
		return err
	}
	err := fsutil.Exchange(s.oldDir(), s.cfg.DataDir)
	if err != nil {
		err = s.swapByRename()
	}
	if err != nil {
		return fmt.Errorf("install the new data directory: %w", err)
	}
	s.log.Info("replaced the data directory", "previous_copy", s.oldDir())
	return fsutil.Sync(parent)
}

// swapByRename emulates RENAME_EXCHANGE with three renames, for file systems that lack it.
func (s *Server) swapByRename() error {
	if err := s.mark(markClone, "swap"); err != nil {
		return err
	}
	next := s.cfg.DataDir + ".new-000000000000"
	return errors.Join(os.Rename(s.oldDir(), next), os.Rename(s.cfg.DataDir, s.oldDir()),
		os.Rename(next, s.cfg.DataDir))
}
