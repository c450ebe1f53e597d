package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/op"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Rewind implements postgres.Rewinder. The caller must ensure that the source has completed a checkpoint since its
// promotion, which members publish. WAL beyond the fork is lost unless PreserveDivergedWAL was called.
//
// If the local WAL does not extend beyond the fork, Rewind does nothing and returns nil. A failure before pg_rewind
// starts writing leaves the directory unchanged; a later one leaves it DataInterrupted.
//
// Rewind cannot distinguish two promotions to the same timeline number. The caller must detect that and clone.
func (s *Server) Rewind(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) (err error) {
	defer op.Wrap(&err, "rewind to "+from.Name)
	if err := s.mustBeStopped(); err != nil {
		return err
	}
	c, err := s.rewindable()
	if err != nil {
		return err
	}
	line, err := s.Identify(ctx, from)
	if err != nil {
		return err
	}
	if line.SystemID != c.SystemID {
		return fmt.Errorf("%w: %s has system identifier %s, but %s has %s", postgres.ErrSystemID, s.cfg.DataDir,
			c.SystemID, from.Name, line.SystemID)
	}
	end, err := s.walEnd(ctx, c)
	if err != nil {
		return err
	}
	local, err := readHistory(s.cfg.DataDir, end.Timeline)
	if err != nil {
		return err
	}
	fork, diverged, err := findFork(local, end, line)
	if err != nil {
		return err
	}
	if !diverged {
		s.log.InfoContext(ctx, "no rewind needed: local WAL ends at or before the fork point", "end", end.LSN.String(),
			"fork", fork.LSN.String())
		return nil
	}
	if err := s.awaitCheckpoint(ctx, from, line.Position.Timeline); err != nil {
		return err
	}
	// pg_rewind deletes every file that the source lacks.
	if err := s.checkSourceComplete(ctx, from); err != nil {
		return err
	}
	s.archiveReady(ctx, c, fork)
	return s.rewind(ctx, from, c, progress)
}

// checkpointTimeout is how long a source may take to complete a checkpoint on its new timeline.
const checkpointTimeout = time.Minute

// awaitCheckpoint waits until the source's pg_control shows its current timeline. pg_rewind relies on that, and would
// find nothing to do right after a promotion (hazard B11). Members publish this state, but a remote server does not. If
// the query fails, the rewind proceeds.
func (s *Server) awaitCheckpoint(ctx context.Context, from postgres.Source, tl wal.Timeline) error {
	conn, err := s.connect(ctx, target{host: from.Host, port: from.Port, account: rewind})
	if err != nil {
		return fmt.Errorf("query the last checkpoint of %s: %w", from.Name, err)
	}
	defer pgsql.Close(conn)
	ctx, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	for asked := false; ; {
		at, err := pgsql.QueryText(ctx, conn, "SELECT timeline_id::text FROM pg_catalog.pg_control_checkpoint()")
		seen, parseErr := strconv.ParseUint(at, 10, 32)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("%s has not completed a checkpoint since its promotion to timeline %d: %w", from.Name, tl, ctx.Err())
		case err != nil || parseErr != nil:
			s.log.WarnContext(ctx, "failed to query the last checkpoint of the rewind source", "source", from.Name, "error",
				errors.Join(err, parseErr))
			return nil
		case wal.Timeline(seen) >= tl:
			return nil
		case !asked: // requires a superuser or pg_checkpoint; otherwise wait for a regular checkpoint
			err := pgsql.Exec(ctx, conn, "CHECKPOINT")
			asked = true
			s.log.DebugContext(ctx, "requested a checkpoint on the rewind source", "source", from.Name, "error", err)
		default:
			_ = op.Sleep(ctx, 200*time.Millisecond)
		}
	}
}

// rewindable reads pg_control and returns an error if pg_rewind cannot work on the data directory.
func (s *Server) rewindable() (control, error) {
	state, problem, c := s.dataState()
	if state != postgres.DataReady {
		return control{}, fmt.Errorf("%w: %w: %s", postgres.ErrRewindImpossible, postgres.ErrDataDir,
			cmp.Or(problem, "it is empty"))
	}
	if err := mustBeComplete(s.cfg.DataDir, c); err != nil {
		return control{}, err
	}
	if !c.WALLogHints && !c.DataChecksums {
		return control{}, fmt.Errorf("%w: the cluster has neither data checksums nor wal_log_hints=on",
			postgres.ErrRewindImpossible)
	}
	if c.BackupLabel || c.Restore.Prepared {
		return control{}, fmt.Errorf("%w: it is a base backup that was never started",
			postgres.ErrRewindImpossible)
	}
	return c, nil
}

// findFork returns the point where the local WAL leaves the source's history, and whether end lies beyond it.
func findFork(local wal.History, end wal.Position, source postgres.TimelineInfo) (fork wal.Position, diverged bool, err error) {
	if source.Position.Timeline == end.Timeline {
		if !source.Replica && end.LSN > source.Position.LSN {
			return wal.Position{}, false, fmt.Errorf(
				"%w: the source is also on timeline %d and its WAL ends at %s, before the local end at %s, so two servers "+
					"have written to this timeline",
				postgres.ErrRewindImpossible, end.Timeline, source.Position.LSN, end.LSN)
		}
		return end, false, nil
	}
	if !local.Known() {
		local = wal.History{Tip: end.Timeline} // the history file is gone; the fork can only be on this timeline
	}
	fork, ok := local.Fork(source.History, end)
	if !ok {
		return wal.Position{}, false, fmt.Errorf(
			"%w: local timeline %d and source timeline %d have no common ancestor",
			postgres.ErrRewindImpossible, end.Timeline, source.Position.Timeline)
	}
	return fork, fork != end, nil
}

// rewind brings the directory to a clean state and runs pg_rewind.
func (s *Server) rewind(ctx context.Context, from postgres.Source, c control, progress func(postgres.Progress)) error {
	env, remove, err := s.toolPassFile(s.credentials(rewind), from.Host, from.Port)
	if err != nil {
		return err
	}
	defer remove()
	env = append(env, "PGOPTIONS=-c statement_timeout=0")
	// pg_rewind and single-user mode refuse to run with standby.signal.
	if err := s.setStandbySignal(false); err != nil {
		return err
	}
	if c.State != postgres.ControlShutDown && c.State != postgres.ControlShutDownInRecovery {
		if err := s.recoverSingleUser(ctx); err != nil {
			return errors.Join(err, s.setStandbySignal(true))
		}
	}
	if err := s.mark(markRewind, "from "+from.Name+" since "+time.Now().UTC().Format(time.RFC3339)); err != nil {
		return err
	}
	args := []string{"--target-pgdata=" + s.cfg.DataDir,
		"--source-server=" + s.connInfo(s.credentials(rewind), from.Host, from.Port, "").String(), "--progress"}
	args = append(args, s.restoreOptions(ctx)...)
	args = append(args, s.cfg.RewindOptions...)
	writing := false
	readProgress := progressReader(progress)
	out, err := s.run(ctx, tool{program: "pg_rewind", args: args, env: env, lines: func(line string) {
		writing = writing || strings.Contains(line, "need to copy")
		if readProgress != nil {
			readProgress(line)
		}
	}})
	if err == nil {
		if err := s.checkRewound(c, strings.Contains(strings.Join(args, " "), "--restore-target-wal")); err != nil {
			return err
		}
		s.log.InfoContext(ctx, "pg_rewind completed", "source", from.Name)
		return errors.Join(writeStandbySignal(s.cfg.DataDir, copiedMarker), s.unmark(markRewind))
	}
	writing = writing || strings.Contains(out.stderr, "need to copy")
	if writing {
		return fmt.Errorf("%w: pg_rewind failed after it began to modify files, so the member must be reinitialized: %w",
			postgres.ErrRewindImpossible, err)
	}
	if err := errors.Join(s.setStandbySignal(true), s.unmark(markRewind)); err != nil {
		return err
	}
	return s.classifyRewindError(ctx, from, err)
}

// checkRewound verifies that the rewound directory has all WAL since the last common checkpoint, unless an archive can
// supply it. pg_rewind does not check this, and the server would start but never reach consistency (hazard B11).
func (s *Server) checkRewound(c control, archive bool) error {
	label, err := os.ReadFile(s.data("backup_label"))
	if archive || errors.Is(err, os.ErrNotExist) {
		return nil // nothing was rewound
	}
	if err != nil {
		return err
	}
	m := regexp.MustCompile(`START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+) `).FindSubmatch(label)
	if m == nil {
		return fmt.Errorf("%w: backup_label has no START WAL LOCATION", postgres.ErrRewindImpossible)
	}
	start, err := wal.ParseLSN(string(m[1]))
	if err != nil {
		return err
	}
	have, err := s.segments(c.segmentSize)
	if err != nil {
		return err
	}
	present, last := map[uint64]bool{}, uint64(0)
	for _, numbers := range have {
		for n := range numbers {
			present[n], last = true, max(last, n)
		}
	}
	first := uint64(start) / c.segmentSize
	for n := first; n <= max(first, last); n++ {
		if !present[n] {
			return fmt.Errorf("%w: recovery needs WAL from %s, but the source no longer has segment %s, so the member must "+
				"be reinitialized",
				postgres.ErrRewindImpossible, start, wal.SegmentName(c.Checkpoint.Timeline, wal.LSN(n*c.segmentSize),
					c.segmentSize))
		}
	}
	return nil
}

// classifyRewindError wraps err in ErrRewindImpossible, unless ctx has ended or the source is unreachable, in which case a
// retry may succeed.
func (s *Server) classifyRewindError(ctx context.Context, from postgres.Source, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if _, gone := s.Identify(ctx, from); gone != nil {
		return err
	}
	return fmt.Errorf("%w: %w", postgres.ErrRewindImpossible, err)
}

// recoverSingleUser runs crash recovery in single-user mode. pg_rewind would do that itself, but without syncing, and it
// might not find the configuration file.
func (s *Server) recoverSingleUser(ctx context.Context) error {
	args := []string{"--single", "-D", s.cfg.DataDir}
	if !fsutil.IsMountPoint(s.data("pg_wal")) { // PostgreSQL finds other file systems only through symbolic links
		args = append(args, "-c", "recovery_init_sync_method=syncfs") // one sync instead of one for each file
	}
	if fsutil.Exists(s.configFile()) {
		args = append(args, "-c", "config_file="+s.configFile(), "-c", "archive_mode=on", "-c", "archive_command=false")
	}
	args = append(args, "template1")
	if _, err := s.run(ctx, tool{program: "postgres", args: args}); err != nil {
		return fmt.Errorf("crash recovery before the rewind: %w", err)
	}
	return nil
}

// restoreOptions lets pg_rewind fetch WAL from the archive when there is a restore_command that it can find.
func (s *Server) restoreOptions(ctx context.Context) []string {
	if s.cfg.ConfigDir != s.cfg.DataDir && s.version < 15 || !fsutil.Exists(s.configFile()) {
		return nil
	}
	var args []string
	if s.version >= 15 {
		args = append(args, "--config-file="+s.configFile())
	}
	if command, err := s.setting(ctx, s.configFile(), "restore_command"); err == nil && command != "" {
		args = append(args, "--restore-target-wal")
	}
	return args
}
