package local

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/callbacks/exec"
	"github.com/pgregent/pgregent/internal/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
)

// Replica creation scripts often ignore --datadir and write where their own configuration says. They therefore get the
// real data directory, after its old contents have been moved away. If the script fails or the agent dies, the old data
// is moved back (docs/decisions/2026-12-21-replica-creation.md).

// beforeScriptSuffix is appended to the name of the old data directory while a script creates the new one.
const beforeScriptSuffix = ".before"

// missingSuffix is appended to the target of a dangling link in the old data directory while a script runs, so that the
// link does not lead to what the script creates. No file has that name.
const missingSuffix = ".pgregent-missing"

// Texts of markClone while a script fills the data directory.
const (
	scriptIntoEmpty  = "a script fills it, and it was empty"
	scriptOldMoved   = "a script fills it, and the old data is aside"
	scriptOverwrites = "a script works over the old data" // keep_data
)

// cloneWithScript clones with a user's script.
func (s *Server) cloneWithScript(ctx context.Context, m postgres.Method, from postgres.Source) error {
	empty, err := fsutil.IsEmptyDir(s.cfg.DataDir)
	if err != nil {
		return err
	}
	walLocation := s.ownLocation("pg_wal")
	over := m.Has("keep_data") && !empty
	switch {
	case over:
		if err = s.preserveBeforeOverwrite(ctx, from); err == nil {
			err = s.mark(markClone, scriptOverwrites)
		}
	case empty:
		if err = s.removeUnfinished(); err == nil {
			err = s.mark(markClone, scriptIntoEmpty)
		}
	default:
		err = s.moveOldData()
	}
	if err == nil {
		err = s.runMethod(ctx, m, from)
	}
	if err == nil {
		err = s.makeReplica(ctx, s.cfg.DataDir, from, pgconf.ReadAutoConf(s.cfg.DataDir)["restore_command"])
	}
	if err == nil {
		err = s.checkCopyComplete(s.cfg.DataDir)
	}
	if err == nil {
		err = s.restoreWALLink(walLocation)
	}
	switch {
	case over: // after a failure, the marker stays on the partial data
		return err
	case err != nil:
		return errors.Join(err, s.rollBackScript())
	case empty:
		return nil
	}
	if err := os.RemoveAll(s.oldDir()); err != nil {
		return fmt.Errorf("remove the previous copy of the data directory: %w", err)
	}
	if err := os.Rename(s.cfg.DataDir+beforeScriptSuffix, s.oldDir()); err != nil {
		return err
	}
	s.log.InfoContext(ctx, "replaced the data directory", "method", m.Name, "previous_copy", s.oldDir())
	return fsutil.Sync(filepath.Dir(s.cfg.DataDir))
}

// CheckMethod validates the configuration of a method without running it.
func CheckMethod(m postgres.Method) error {
	if m.Command() != "" {
		if words, err := exec.Split(m.Command()); err != nil || len(words) == 0 {
			return errors.New("command is empty or has an unterminated quote")
		}
	} else if m.Name == "pgbackrest" {
		_, err := backRestOf(m)
		return err
	}
	return nil
}

// checkScript checks that a script can be run on this data directory.
func (s *Server) checkScript(m postgres.Method) error {
	if err := CheckMethod(m); err != nil {
		return err
	}
	if empty, err := fsutil.IsEmptyDir(s.cfg.DataDir); err != nil || empty || m.Has("keep_data") {
		return err
	}
	for dir := range s.linkTargets() {
		if fsutil.IsUnmovable(dir) {
			return fmt.Errorf("%s cannot be renamed, so its contents cannot be preserved while a replica creation script runs", dir)
		}
	}
	for name, dir := range externalLinks(s.cfg.DataDir) {
		if name == "pg_wal" {
			continue
		}
		if err := s.checkTablespaceLocation(dir); err != nil {
			return err
		}
	}
	if fsutil.IsUnmovable(s.cfg.DataDir) {
		return fmt.Errorf("%s cannot be renamed, so its contents cannot be preserved while a replica creation script runs; "+
			"use basebackup or pgbackrest, or set keep_data",
			s.cfg.DataDir)
	}
	return nil
}

// moveOldData moves the old data and its external directories out of a script's way.
func (s *Server) moveOldData() error {
	if err := s.prepareClone(); err != nil {
		return err
	}
	if err := s.mark(markClone, scriptOldMoved); err != nil {
		return err
	}
	aside := s.cfg.DataDir + beforeScriptSuffix
	if err := os.Rename(s.cfg.DataDir, aside); err != nil {
		return err
	}
	for link := range externalTargets(aside) {
		if err := moveExternalDir(aside, link); err != nil {
			return errors.Join(fmt.Errorf("preserve %s: %w", link, err), s.rollBackScript())
		}
	}
	return fsutil.Sync(filepath.Dir(s.cfg.DataDir))
}

// moveExternalDir renames the external directory at of dataDir. The link changes first, so that it tells
// restoreExternalDir what to undo after an interruption.
func moveExternalDir(dataDir, at string) error {
	if !fsutil.Exists(at) {
		return relink(dataDir, at, at+missingSuffix)
	}
	old := at + ".old"
	if err := os.RemoveAll(old); err != nil {
		return err
	}
	if err := relink(dataDir, at, old); err != nil {
		return err
	}
	return os.Rename(at, old)
}

// restoreExternalDir undoes moveExternalDir for the link of dataDir that points to target.
func (s *Server) restoreExternalDir(dataDir, target string) error {
	if at, wasMissing := strings.CutSuffix(target, missingSuffix); wasMissing {
		// The old data must not use a script's partial output. It is not deleted, because it could also be the
		// original, on a file system that was mounted in the meantime.
		if fsutil.Exists(at) {
			kept := at + ".failed-" + rand.Text()[:12]
			if err := os.Rename(at, kept); err != nil {
				return err
			}
			s.log.Warn("preserved a directory that appeared while a script ran", "directory", at, "moved_to", kept)
		}
		return relink(dataDir, target, at)
	}
	at, moved := strings.CutSuffix(target, ".old")
	if !moved {
		return nil
	}
	if fsutil.Exists(target) {
		if err := os.RemoveAll(at); err != nil {
			return err
		}
		if err := os.Rename(target, at); err != nil {
			return err
		}
	}
	return relink(dataDir, target, at)
}

// externalTargets returns the external directories that a data directory links to.
func externalTargets(dir string) map[string]bool {
	all := map[string]bool{}
	for _, to := range externalLinks(dir) {
		all[to] = true
	}
	return all
}

// rollBackScript rolls back a failed or interrupted script and restores the previous data. External directories that the
// script created are left alone, because their owner is unknown.
func (s *Server) rollBackScript() error {
	switch text, _ := s.marked(markClone); text {
	case scriptIntoEmpty:
		if err := fsutil.RemoveContent(s.cfg.DataDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return errors.Join(fsutil.Sync(filepath.Dir(s.cfg.DataDir)), s.unmark(markClone))
	case scriptOldMoved:
		return errors.Join(s.restoreOldData(), s.removeUnfinished())
	}
	return nil
}

// cleanUpAfterCrash cleans up after an agent that was killed during a clone. The first observation runs it once. It
// restores data that was moved away for a script, which may be the only copy if the cluster has no leader. It also
// deletes partial copies next to intact data, because no later clone may come to do so.
func (s *Server) cleanUpAfterCrash() {
	text, found := s.marked(markClone)
	if left := s.unfinished(); !found && len(left) > 0 {
		s.removing.Go(func() { _ = s.removeAll(left) }) // slow; the next clone retries on failure
	}
	if text != scriptOldMoved || s.mustBeStopped() != nil {
		return
	}
	if err := errors.Join(s.killScripts(), s.restoreOldData()); err != nil {
		s.log.Error("failed to restore the previous data directory after an interrupted replica creation script",
			"path", s.cfg.DataDir+beforeScriptSuffix, "error", err)
	}
}

// restoreOldData restores the data that was moved away. The next clone deletes the script's partial output.
func (s *Server) restoreOldData() error {
	aside, half := s.cfg.DataDir+beforeScriptSuffix, s.cfg.DataDir+".new-"+rand.Text()[:12]
	if !fsutil.Exists(aside) { // it was never moved, or the new data is installed
		return s.unmark(markClone)
	}
	if err := os.Rename(s.cfg.DataDir, half); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for link := range externalTargets(aside) {
		if err := s.restoreExternalDir(aside, link); err != nil {
			return fmt.Errorf("restore %s: %w", link, err)
		}
	}
	if err := os.Rename(aside, s.cfg.DataDir); err != nil {
		return err
	}
	s.log.Info("restored the previous data directory after a replica creation script did not finish", "partial_output", half)
	return errors.Join(fsutil.Sync(filepath.Dir(s.cfg.DataDir)), s.unmark(markClone))
}

// preserveBeforeOverwrite preserves diverged WAL before a script overwrites the data.
func (s *Server) preserveBeforeOverwrite(ctx context.Context, from postgres.Source) error {
	c, err := s.controlOf(s.cfg.DataDir)
	if err != nil || from.Host == "" {
		return nil // there is no WAL here that anybody could read
	}
	line, err := s.Identify(ctx, from)
	if err != nil {
		return err
	}
	end, err := s.WALEnd(ctx)
	if err != nil {
		s.log.WarnContext(ctx, "failed to find the end of WAL; diverged WAL is not preserved", "error", err)
		return nil
	}
	if fork, ok := c.TimelineHistory.Fork(line.History, end); ok && fork.LSN < end.LSN {
		_, err = s.PreserveDivergedWAL(ctx, fork, end)
	}
	return err
}

// runMethod runs a script with the same arguments and environment as Patroni: the settings of its section and, unless
// no_params is set, the standard arguments. It runs in the agent's working directory.
func (s *Server) runMethod(ctx context.Context, m postgres.Method, from postgres.Source) error {
	given, without := maps.Clone(m.Section), []string{"command"}
	if m.Has("no_params") {
		without = append(without, "no_params", "no_leader", "keep_data")
	}
	maps.DeleteFunc(given, func(name string, _ any) bool { return slices.Contains(without, name) })
	var always []string
	env := []string(nil)
	connection := ""
	if from.Host != "" {
		pass, remove, err := s.scriptPassFile(s.credentials(replication), from.Host, from.Port)
		if err != nil {
			return err
		}
		defer remove()
		env, connection = pass, s.scriptConnInfo(s.credentials(replication), from.Host, from.Port)
	}
	if !m.Has("no_params") {
		always = []string{"--scope=" + s.cfg.Scope, "--role=replica", "--datadir=" + s.cfg.DataDir,
			"--connstring=" + connection}
		for _, name := range []string{"scope", "role", "datadir", "connstring"} {
			delete(given, name)
		}
	}
	return s.runUserCommand(ctx, m.Command(), append(arguments(given), always...), env)
}

// scriptTagEnv returns the environment variable that tags every process started by a script. It includes the member's name,
// because a member in another container on this machine may have the same data directory path.
func (s *Server) scriptTagEnv() string {
	return "PGREGENT_FILLS=" + s.cfg.DataDir + " of " + s.cfg.Name + " in " + s.cfg.Scope
}

// runUserCommand runs a user's clone or bootstrap command. None of its processes survive the call.
func (s *Server) runUserCommand(ctx context.Context, line string, args, env []string) error {
	words, err := exec.Split(line)
	if err != nil || len(words) == 0 {
		return fmt.Errorf("invalid command line: %w", err)
	}
	_, err = s.run(ctx, tool{program: words[0], args: append(words[1:], args...), dir: ".", userProgram: true, echoOutput: true,
		env: append(env, s.scriptTagEnv()), stallTimeout: s.cfg.CopyIdle, progressDir: s.cfg.DataDir})
	return errors.Join(err, s.killScripts())
}

// killScripts kills the processes left by scripts: background children, or all descendants if the agent was killed. They
// would keep writing to the data directory.
func (s *Server) killScripts() error {
	const timeout = 10 * time.Second
	for began := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		left := 0
		files, _ := filepath.Glob("/proc/[0-9]*/environ")
		for _, file := range files {
			environ, _ := os.ReadFile(file) // unreadable for other users' processes
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			if slices.Contains(strings.Split(string(environ), "\x00"), s.scriptTagEnv()) {
				left = pid
				_ = osproc.Kill(pid, syscall.SIGKILL) // it may have exited
			}
		}
		if left == 0 {
			return nil
		}
		if time.Since(began) > timeout {
			return fmt.Errorf("cannot kill process %d, which a script left running and which may still write to %s",
				left, s.cfg.DataDir)
		}
	}
}

// arguments converts settings to command line arguments, formatting values as Python does.
func arguments(settings map[string]any) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		text := fmt.Sprint(settings[name])
		switch v := settings[name].(type) {
		case nil:
			text = "None"
		case bool:
			text = map[bool]string{true: "True", false: "False"}[v]
		}
		out = append(out, "--"+name+"="+text)
	}
	return out
}
