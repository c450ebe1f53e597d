// Package startblock makes a manual start of PostgreSQL fail while standby.signal cannot make it read-only: during a start as
// a primary, a promotion, and the crash recovery before a rewind (hazard A17).
//
// postgresql.conf includes File, which is normally empty. During a block, File includes another empty file by a path in /proc
// that resolves only for the guard's server. That server starts and reloads as usual, and any other exits when it reads its
// configuration. An override on the command line would not do: pg_ctl restart repeats the last command line, and an adopted
// server lacks the override.
package startblock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
)

const (
	// File is the name of the file in the data directory that postgresql.conf must include.
	File = "pgregent.start.conf"
	// targetFile is named for the error message of a refused start. It is never removed, because a reload may have just read File.
	targetFile = "pgregent.start-by-agent-only"
	// Inherited is the path of the data directory for a server that has inherited it as descriptor 3.
	Inherited = "/proc/self/fd/3"

	explanation = "# pgregent was interrupted while standby.signal was absent. Another member may be the primary now.\n" +
		"# Start pgregent. To start the server manually as a standby, create standby.signal and then empty this file.\n"
)

// WorkingDir returns the path of the data directory that resolves only while the postmaster pid is running.
func WorkingDir(pid int) string { return fmt.Sprintf("/proc/%d/cwd", pid) }

// Install creates the files that are missing in the data directory dir. It does not end a block.
func Install(dir string, mode fs.FileMode) (err error) {
	for _, name := range []string{targetFile, File} {
		if _, missing := os.Stat(filepath.Join(dir, name)); errors.Is(missing, fs.ErrNotExist) {
			err = errors.Join(err, atomicfile.Write(filepath.Join(dir, name), nil, mode))
		}
	}
	return err
}

// Begin durably blocks the start of every server that cannot reach dir by the path via, which is Inherited or a WorkingDir.
// It does nothing without Install.
func Begin(dir, via string) error {
	reachable := via
	if via == Inherited {
		reachable = dir
	}
	if _, err := os.Stat(filepath.Join(reachable, targetFile)); err != nil {
		return nil // The server could not read its configuration either.
	}
	return write(dir, fmt.Sprintf("%sinclude '%s/%s'\n", explanation, via, targetFile))
}

// End ends a block.
func End(dir string) error { return write(dir, "") }

// EndUnlessFor is like End, but keeps a block that was begun with the path via.
func EndUnlessFor(dir, via string) error {
	if content, _ := os.ReadFile(filepath.Join(dir, File)); strings.Contains(string(content), via) {
		return nil
	}
	return End(dir)
}

func write(dir, content string) error {
	info, err := os.Stat(filepath.Join(dir, File))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		_, err = atomicfile.WriteIfChanged(filepath.Join(dir, File), []byte(content), info.Mode().Perm())
	}
	return err
}
