// Package rewind runs pg_rewind, with the checks before and after it that pg_rewind lacks. Where the caller allows it,
// a base backup takes the place of pg_rewind.
package rewind

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/pg/startblock"
	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/archive"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/pgwal"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
	"github.com/pgregent/pgregent/postgres/local/internal/remote"
	"github.com/pgregent/pgregent/postgres/local/internal/settings"
	"github.com/pgregent/pgregent/postgres/local/internal/timelines"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Rewinder rewinds the data directory of a stopped server.
type Rewinder struct {
	options  []string // local.Config.RewindOptions, with leading dashes
	dir      *datadir.Dir
	programs *programs.Runner
	client   *pgclient.Client
	conf     *settings.Manager
	remote   *remote.Inspector
	wal      *pgwal.Files
	archiver *archive.Archiver
	cloner   *clone.Cloner
	log      *slog.Logger
}

// New returns a Rewinder. It does no I/O.
func New(options []string, dir *datadir.Dir, runner *programs.Runner, client *pgclient.Client,
	conf *settings.Manager, inspector *remote.Inspector, walFiles *pgwal.Files, archiver *archive.Archiver,
	cloner *clone.Cloner, log *slog.Logger) *Rewinder {
	return &Rewinder{
		options:  options,
		dir:      dir,
		programs: runner,
		client:   client,
		conf:     conf,
		remote:   inspector,
		wal:      walFiles,
		archiver: archiver,
		cloner:   cloner,
		log:      log,
	}
}

// Rewind implements local.Server.Rewind, which documents it.
func (r *Rewinder) Rewind(ctx context.Context, from postgres.Source, progress func(postgres.Progress)) (err error) {
	defer fsutil.WrapError(&err, "rewind to "+from.Name)
	if err := r.dir.CheckStopped(); err != nil {
		return err
	}
	c, err := r.checkRewindable()
	if err != nil {
		return err
	}
	line, err := r.remote.Identify(ctx, from)
	if err != nil {
		return err
	}
	if line.SystemID != c.SystemID {
		return fmt.Errorf("%w: %s has system identifier %s, but %s has %s", postgres.ErrSystemID, r.dir.Path,
			c.SystemID, from.Name, line.SystemID)
	}
	end, err := r.findWALEnd(ctx, c)
	if err != nil {
		return err
	}
	local, err := datadir.ReadTimelineHistory(r.dir.Path, end.Timeline)
	if err != nil {
		return err
	}
	fork, diverged, err := findFork(local, end, line)
	if err != nil {
		return err
	}
	if !diverged {
		r.log.InfoContext(ctx, "no rewind needed: local WAL ends at or before the fork point", "end", end.LSN.String(),
			"fork", fork.LSN.String())
		return nil
	}
	// pg_rewind finds the changed pages by reading the WAL, so it would miss pages whose WAL is lost. Check for those
	// now, because crash recovery would hide the loss.
	if err := r.wal.CheckPagesNotAheadOfWAL(ctx, c, line.History); errors.Is(err, pgwal.ErrPagesAhead) {
		return fmt.Errorf("%w: %w", postgres.ErrRewindImpossible, err)
	} else if err != nil {
		return err
	}
	if err := r.awaitSourceCheckpoint(ctx, from, line.Position.Timeline); err != nil {
		return err
	}
	// pg_rewind deletes every file that the source lacks, so a tablespace that is not mounted on the source would be
	// deleted here.
	if err := r.remote.CheckTablespaces(ctx, from); err != nil {
		return err
	}
	r.archiver.ArchiveUpToFork(ctx, c, fork)
	logDir := r.findLogDir(ctx)
	if r.canUseBaseBackupInstead(ctx, from) {
		losses, err := r.findFilesLostByRewind(ctx, from, c, fork.LSN, logDir)
		if err != nil {
			return err
		}
		// A relation file is complete only after the crash recovery that precedes pg_rewind.
		if !slices.ContainsFunc(losses, func(l lostFile) bool { return l.isRelation }) {
			r.log.InfoContext(ctx, "taking a base backup because it is expected to be faster than pg_rewind", "source", from.Name)
			return r.preserveFilesDuring(ctx, losses, logDir, func() error {
				return r.cloner.ReplaceWithBaseBackup(ctx, from, programs.StartProgressStep(postgres.Progress{Method: "basebackup"}, progress))
			})
		}
	}
	// Crash recovery stays on the timeline of pg_control, and writes checkpoints where that ends. If the source has continued the
	// timeline, neither pg_rewind nor streaming would notice them.
	sourceContinues := line.History.Contains(wal.Position{Timeline: fork.Timeline, LSN: fork.LSN + 1})
	if hasCrashed(c) && fork.Timeline == timelines.LatestInControl(c) && sourceContinues {
		return fmt.Errorf("%w: the server crashed before pg_control recorded timeline %d", postgres.ErrRewindImpossible, end.Timeline)
	}
	if err := r.recoverFromCrash(ctx, c, end, progress); err != nil {
		return err
	}
	losses, err := r.findFilesLostByRewind(ctx, from, c, fork.LSN, logDir)
	if err != nil {
		return err
	}
	losses = r.addEarlierCopy(ctx, losses)
	return r.preserveFilesDuring(ctx, losses, logDir, func() error { return r.runRewind(ctx, from, c, progress) })
}

// findWALEnd finds the end of the local WAL. For a crashed primary it reads only the last part, because crash recovery
// reads all of it again. The result is never too low, so no divergence is missed.
func (r *Rewinder) findWALEnd(ctx context.Context, c datadir.Control) (wal.Position, error) {
	if c.State == postgres.ControlInProduction {
		return r.wal.FindEndFromTail(ctx)
	}
	return r.wal.FindEndFromControl(ctx, c)
}

// canUseBaseBackupInstead reports whether a base backup is allowed and possible in place of pg_rewind, and logs why not.
func (r *Rewinder) canUseBaseBackupInstead(ctx context.Context, from postgres.Source) bool {
	if from.MaxBackupSize == 0 {
		return false
	}
	if err := r.cloner.CheckBaseBackupCanReplaceRewind(ctx, from); err != nil {
		r.log.InfoContext(ctx, "cannot use a base backup in place of pg_rewind; running pg_rewind", "source", from.Name, "cause", err)
		return false
	}
	return true
}

// checkpointTimeout is how long a source may take to complete a checkpoint on its new timeline.
const checkpointTimeout = time.Minute

// awaitSourceCheckpoint waits until the source's pg_control shows its current timeline. pg_rewind relies on that, and
// would find nothing to do right after a promotion (hazard B11). Members publish this state, but a remote server does
// not. If the query fails, the rewind proceeds.
func (r *Rewinder) awaitSourceCheckpoint(ctx context.Context, from postgres.Source, tl wal.Timeline) error {
	conn, err := r.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Rewind})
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
			r.log.WarnContext(ctx, "failed to query the last checkpoint of the rewind source", "source", from.Name, "error",
				errors.Join(err, parseErr))
			return nil
		case wal.Timeline(seen) >= tl:
			return nil
		case !asked: // requires a superuser or pg_checkpoint; otherwise wait for a regular checkpoint
			err := pgsql.Exec(ctx, conn, "CHECKPOINT")
			asked = true
			r.log.DebugContext(ctx, "requested a checkpoint on the rewind source", "source", from.Name, "error", err)
		default:
			_ = osproc.Sleep(ctx, 200*time.Millisecond)
		}
	}
}

// checkRewindable reads pg_control and returns an error if pg_rewind cannot work on the data directory.
func (r *Rewinder) checkRewindable() (datadir.Control, error) {
	state, problem, c := r.dir.State()
	if state != postgres.DataReady {
		return datadir.Control{}, fmt.Errorf("%w: %w: %s", postgres.ErrRewindImpossible, postgres.ErrDataDir,
			cmp.Or(problem, "it is empty"))
	}
	if err := datadir.CheckComplete(r.dir.Path, c); err != nil {
		return datadir.Control{}, err
	}
	if !c.WALLogHints && !c.DataChecksums {
		return datadir.Control{}, fmt.Errorf("%w: the cluster has neither data checksums nor wal_log_hints=on",
			postgres.ErrRewindImpossible)
	}
	if c.BackupLabel || c.Restore.Prepared {
		return datadir.Control{}, fmt.Errorf("%w: it is a base backup that was never started",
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
	fork, ok := local.ForkPoint(source.History, end)
	if !ok {
		return wal.Position{}, false, fmt.Errorf(
			"%w: local timeline %d and source timeline %d have no common ancestor",
			postgres.ErrRewindImpossible, end.Timeline, source.Position.Timeline)
	}
	return fork, fork != end, nil
}

func hasCrashed(c datadir.Control) bool {
	return c.State != postgres.ControlShutDown && c.State != postgres.ControlShutDownInRecovery
}

// recoverFromCrash brings the directory to the clean state that pg_rewind needs. end is the result of findWALEnd.
func (r *Rewinder) recoverFromCrash(ctx context.Context, c datadir.Control, end wal.Position,
	progress func(postgres.Progress)) error {
	if !hasCrashed(c) {
		return nil
	}
	// Single-user mode refuses to run with standby.signal. Another member is the primary, so block manual starts meanwhile.
	if err := startblock.Begin(r.dir.Path, startblock.Inherited); err != nil {
		return err
	}
	if err := r.dir.SetStandbySignal(false); err != nil {
		return err
	}
	programs.StartProgressStep(postgres.Progress{Method: "crash recovery"}, progress)
	err := r.recoverSingleUser(ctx)
	if err == nil && c.State == postgres.ControlInProduction {
		if err = r.checkCrashRecoveryReached(end); err != nil {
			// Write the marker of an interrupted rewind, so that this data directory is never started.
			err = errors.Join(err, r.dir.WriteMarker(datadir.RewindMarker, "crash recovery ended early"))
		}
	}
	if signalErr := r.dir.SetStandbySignal(true); signalErr != nil {
		return errors.Join(err, signalErr)
	}
	return errors.Join(err, startblock.End(r.dir.Path))
}

// runRewind runs pg_rewind on a directory that was shut down cleanly.
func (r *Rewinder) runRewind(ctx context.Context, from postgres.Source, c datadir.Control,
	progress func(postgres.Progress)) error {
	env, remove, err := r.client.CreateToolPassFile(r.client.WorkingCredentials(pgclient.Rewind), from.Host, from.Port)
	if err != nil {
		return err
	}
	defer remove()
	env = append(env, pgclient.PGOptionsEnv(r.client.SessionSettingsFor(pgclient.Target{Account: pgclient.Rewind})))
	if err := r.dir.WriteMarker(datadir.RewindMarker, "from "+from.Name+" since "+time.Now().UTC().Format(time.RFC3339)); err != nil {
		return err
	}
	args := []string{"--target-pgdata=" + r.dir.Path,
		"--source-server=" + r.client.CopyConnInfo(pgclient.Rewind, from).String(), "--progress"}
	args = append(args, r.archiveFetchOptions(ctx)...)
	args = append(args, r.options...)
	writing := false
	readProgress := programs.NewProgressParser(programs.StartProgressStep(postgres.Progress{Method: "pg_rewind"}, progress))
	onLine := func(line string) {
		writing = writing || strings.Contains(line, "need to copy")
		readProgress(line)
	}
	// Safety: pg_rewind replaces standby.signal and the start block with the source's files, and the source may have neither.
	// Manual starts therefore fail until standby.signal is durable again, and for good if the rewind is interrupted.
	finish := func(signalErr error) error {
		if signalErr != nil {
			return signalErr
		}
		if err := r.dir.SetStartable(true); err != nil {
			return err
		}
		return r.dir.RemoveMarker(datadir.RewindMarker)
	}
	if err := r.dir.SetStartable(false); err != nil {
		return errors.Join(err, finish(nil))
	}
	// restore_command expects to run in the data directory.
	out, err := r.programs.Run(ctx, programs.Invocation{Program: "pg_rewind", Args: args, Dir: r.dir.Path, Env: env,
		OnStderrLine: onLine, StallTimeout: r.programs.RemoteStallTimeout})
	if err == nil {
		if err := r.checkWALCompleteAfterRewind(c, strings.Contains(strings.Join(args, " "), "--restore-target-wal")); err != nil {
			return err
		}
		r.log.InfoContext(ctx, "pg_rewind completed", "source", from.Name)
		return finish(datadir.WriteStandbySignal(r.dir.Path, datadir.CopiedSignalContent))
	}
	writing = writing || strings.Contains(out.Stderr, "need to copy")
	if writing {
		return fmt.Errorf("%w: pg_rewind failed after it began to modify files, so the member must be reinitialized: %w",
			postgres.ErrRewindImpossible, err)
	}
	if err := finish(r.dir.SetStandbySignal(true)); err != nil {
		return err
	}
	return r.classifyRewindError(ctx, from, err)
}

// checkCrashRecoveryReached verifies that crash recovery has reached end. Damaged WAL stops it earlier, and it then writes a
// checkpoint that the source lacks. If that is before the fork, neither pg_rewind nor streaming detects the divergence.
func (r *Rewinder) checkCrashRecoveryReached(end wal.Position) error {
	c, err := datadir.ReadFullControl(r.dir.Path)
	if err != nil {
		return err
	}
	if c.Checkpoint.LSN < end.LSN {
		return fmt.Errorf("%w: the local WAL is damaged: it extends to %s, but crash recovery ended at %s",
			postgres.ErrRewindImpossible, end.LSN, c.Checkpoint.LSN)
	}
	return nil
}

// checkWALCompleteAfterRewind verifies that the rewound directory has all WAL since the last common checkpoint, unless an
// archive can supply it. pg_rewind does not check this, and the server would start but never reach consistency (hazard
// B11).
func (r *Rewinder) checkWALCompleteAfterRewind(c datadir.Control, archive bool) error {
	label, err := os.ReadFile(r.dir.Join("backup_label"))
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
	have, err := r.dir.ListWALSegments(c.SegmentSize)
	if err != nil {
		return err
	}
	present, last := map[uint64]bool{}, uint64(0)
	for _, numbers := range have {
		for n := range numbers {
			present[n], last = true, max(last, n)
		}
	}
	first := uint64(start) / c.SegmentSize
	for n := first; n <= max(first, last); n++ {
		if !present[n] {
			return fmt.Errorf("%w: recovery needs WAL from %s, but the source no longer has segment %s, so the member must "+
				"be reinitialized",
				postgres.ErrRewindImpossible, start, c.Checkpoint.Timeline.SegmentName(wal.LSN(n*c.SegmentSize), c.SegmentSize))
		}
	}
	return nil
}

// classifyRewindError wraps err in ErrRewindImpossible, unless ctx has ended or the source is unreachable, in which case a
// retry may succeed.
func (r *Rewinder) classifyRewindError(ctx context.Context, from postgres.Source, err error) error {
	if ctx.Err() != nil {
		return err
	}
	if _, gone := r.remote.Identify(ctx, from); gone != nil {
		return err
	}
	return fmt.Errorf("%w: %w", postgres.ErrRewindImpossible, err)
}

// recoverSingleUser runs crash recovery in single-user mode. pg_rewind would do that itself, but without syncing, and it
// might not find the configuration file.
func (r *Rewinder) recoverSingleUser(ctx context.Context) error {
	if err := datadir.RestrictPermissions(r.dir.Path); err != nil {
		return err
	}
	args := []string{"--single", "-D", r.dir.Path}
	if !fsutil.IsMountPoint(r.dir.Join("pg_wal")) { // PostgreSQL finds other file systems only through symbolic links
		args = append(args, "-c", "recovery_init_sync_method=syncfs") // one sync instead of one for each file
	}
	if fsutil.Exists(r.dir.ConfigFile()) {
		args = append(args, "-c", "config_file="+r.dir.ConfigFile(), "-c", "archive_mode=on", "-c", "archive_command=false")
	}
	args = append(args, "template1")
	env, err := pgproc.ClearStaleLocks(r.dir.Path)
	if err != nil {
		return err
	}
	dir, err := os.Open(r.dir.Path) // becomes startblock.Inherited
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	if _, err := r.programs.Run(ctx, programs.Invocation{Program: "postgres", Args: args, Env: env, Files: []*os.File{dir}}); err != nil {
		return fmt.Errorf("crash recovery before the rewind: %w", err)
	}
	return nil
}

// archiveFetchOptions lets pg_rewind fetch WAL from the archive when there is a restore_command that it can find.
func (r *Rewinder) archiveFetchOptions(ctx context.Context) []string {
	if r.dir.ConfigDir != r.dir.Path && r.programs.Major() < 15 || !fsutil.Exists(r.dir.ConfigFile()) {
		return nil
	}
	var args []string
	if r.programs.Major() >= 15 {
		args = append(args, "--config-file="+r.dir.ConfigFile())
	}
	if command, err := r.conf.ReadParameter(ctx, r.dir.ConfigFile(), "restore_command"); err == nil && command != "" {
		args = append(args, "--restore-target-wal")
	}
	return args
}
