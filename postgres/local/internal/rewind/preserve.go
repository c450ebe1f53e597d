package rewind

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres/local/internal/clone"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/problem"
)

// These directories in the state directory have a subdirectory for each rewind, with the layout of a data directory.
const (
	missingDir = "missing-on-leader" // relation files that the source should have had
	removedDir = "rewound"           // all other files whose content the rewind removes
	logsDir    = "rewound-logs"      // the server's logs, until the rewind ends
)

// spaceReserve is what copies must leave free, because the agent and the embedded DCS need space in the state directory.
const spaceReserve = 256 << 20

// SourceLackedFileProblems reports relation files that the source of a rewind lacked, until an operator removes their
// copies.
func SourceLackedFileProblems(dir *datadir.Dir) []problem.Problem {
	path := filepath.Join(dir.StateDir, missingDir)
	if !fsutil.Exists(path) || fsutil.IsEmptyExcept(path) {
		return nil
	}
	return []problem.Problem{{
		Code: problemcode.RelationFilesMissing,
		Cause: "the leader that this member was rewound to lacks relation files, so their tables or indexes are damaged " +
			"on both; this member's copies are preserved in " + path,
		Remedy: "restore the relations, or switch over to a member that has the files and reinitialize the others; " +
			"then remove that directory",
	}}
}

// findLogDir returns log_directory relative to the data directory, or "" unless it is a subdirectory of it.
func (r *Rewinder) findLogDir(ctx context.Context) string {
	dir, err := r.conf.ReadParameter(ctx, r.dir.ConfigFile(), "log_directory")
	if err != nil {
		dir = "log" // Logs elsewhere are still preserved, like any file that the source lacks.
	}
	dir = strings.TrimPrefix(filepath.Clean(dir), r.dir.Path+"/")
	if dir == "." || !filepath.IsLocal(dir) {
		return ""
	}
	return dir
}

// preserveFilesDuring saves the files whose content a rewind would destroy (losses), and then calls replace with the
// server's logs moved out of the way. The logs return to logDir afterwards, so that log rotation still finds them. If
// the agent dies first, they remain in logsDir.
func (r *Rewinder) preserveFilesDuring(ctx context.Context, losses []lostFile, logDir string, replace func() error) error {
	if err := r.checkSpaceForLostFiles(losses); err != nil {
		return fmt.Errorf("preserve the files that the rewind removes: %w", err)
	}
	stamp := time.Now().UTC().Format("20060102T150405.000Z")
	// If this attempt fails before replace is called, discard the saved files. The originals are still intact, and the
	// next attempt saves them again.
	discard := func(cause error) error {
		return errors.Join(cause, os.RemoveAll(filepath.Join(r.dir.StateDir, removedDir, stamp)),
			os.RemoveAll(filepath.Join(r.dir.StateDir, missingDir, stamp)))
	}
	counts := map[string]int{}
	for _, l := range losses {
		root := filepath.Join(r.dir.StateDir, removedDir, stamp)
		if l.missing {
			root = filepath.Join(r.dir.StateDir, missingDir, stamp)
		}
		// pg_rewind truncates a file in place, which would also truncate a hard link to it.
		if err := linkOrCopy(ctx, r.dir.Join(l.path), filepath.Join(root, l.path), !l.truncated); err != nil {
			return discard(fmt.Errorf("preserve %s before the rewind: %w", l.path, err))
		}
		counts[root]++
	}
	for root, n := range counts {
		r.log.WarnContext(ctx, "preserved files that the rewind deletes or truncates", "directory", root, "files", n)
	}
	if logDir == "" {
		return replace()
	}
	logs, parked := r.dir.Join(logDir), filepath.Join(r.dir.StateDir, logsDir, stamp)
	defer func() {
		if err := moveFiles(context.WithoutCancel(ctx), parked, logs); err != nil {
			r.log.WarnContext(ctx, "failed to move the server's logs back after the rewind", "directory", parked, "error", err)
			return
		}
		_ = os.RemoveAll(parked) // Only empty directories are left.
		_ = os.Remove(filepath.Dir(parked))
	}()
	if err := moveFiles(ctx, logs, parked); err != nil {
		return discard(fmt.Errorf("preserve the server's logs: %w", err))
	}
	return replace()
}

// maxEarlierCopySize limits what addEarlierCopy may cause to be copied, because the member stays out of the cluster meanwhile.
const maxEarlierCopySize = 4 << 30

// addEarlierCopy adds to losses what the last reinitialization has kept inside directories that it could not rename. pg_rewind
// deletes that, like every file that the source lacks. It is not worth preventing the rewind for.
func (r *Rewinder) addEarlierCopy(ctx context.Context, losses []lostFile) []lostFile {
	root, all := os.DirFS(r.dir.Path), slices.Clone(losses)
	tablespaces, _ := fs.Glob(root, "pg_tblspc/*")
	for _, dir := range append(tablespaces, ".", "pg_wal") {
		_ = fs.WalkDir(root, filepath.Join(dir, clone.InnerOldDir), func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.Type().IsRegular() {
				all = append(all, lostFile{path: path})
			}
			return nil
		})
	}
	if len(all) > len(losses) && (r.bytesToCopy(all[len(losses):]) > maxEarlierCopySize || r.checkSpaceForLostFiles(all) != nil) {
		r.log.WarnContext(ctx, "the rewind deletes data from before the last reinitialization, which is too large to preserve",
			"directories", clone.InnerOldDir)
		return losses
	}
	return all
}

// checkSpaceForLostFiles checks that the files to preserve fit into the state directory.
func (r *Rewinder) checkSpaceForLostFiles(losses []lostFile) error {
	return checkSpace(fsutil.NearestExistingDir(r.dir.StateDir), r.bytesToCopy(losses))
}

// bytesToCopy returns the size of the files to preserve, except those that can be hard links.
func (r *Rewinder) bytesToCopy(losses []lostFile) (total int64) {
	state := fsutil.NearestExistingDir(r.dir.StateDir)
	for _, l := range losses {
		if path := r.dir.Join(l.path); l.truncated || atomicfile.OnDifferentFileSystems(path, state) {
			total += fsutil.FileSize(path)
		}
	}
	return total
}

func checkSpace(dir string, size int64) error {
	if need := uint64(size) + spaceReserve; size > 0 && datadir.FreeSpace(dir) < need {
		return fmt.Errorf("copying the files to preserve needs %d MB of free space in %s", need>>20+1, dir)
	}
	return nil
}

// moveFiles moves the regular files under from to the same paths under to, and replaces files that exist there.
func moveFiles(ctx context.Context, from, to string) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		if err := linkOrCopy(ctx, path, to+strings.TrimPrefix(path, from), true); err != nil {
			return err
		}
		return os.Remove(path)
	})
}

// linkOrCopy durably makes to a hard link to from, if that is allowed and possible, and a copy otherwise.
func linkOrCopy(ctx context.Context, from, to string, mayLink bool) error {
	info, err := os.Stat(from)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	existing := fsutil.NearestExistingDir(filepath.Dir(to))
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o700), atomicfile.Remove(to)); err != nil {
		return err
	}
	if !mayLink || os.Link(from, to) != nil {
		if err := checkSpace(existing, info.Size()); err != nil {
			return err
		}
		err := errors.Join(fsutil.CopyFile(to, from), os.Chmod(to, info.Mode()), os.Chtimes(to, time.Time{}, info.ModTime()))
		if err != nil {
			return errors.Join(err, atomicfile.Remove(to))
		}
	}
	for path := to; path != existing; path = filepath.Dir(path) {
		if err := atomicfile.Sync(path); err != nil {
			return err
		}
	}
	return atomicfile.Sync(existing)
}
