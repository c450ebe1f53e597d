package local

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	restorePoll = 500 * time.Millisecond
	// restoreIdleAfter is how long a recovery command must transfer almost nothing before it is reported as idle.
	restoreIdleAfter = 3 * time.Second
)

// watchRecoveryCommand maintains postgres.Status.RecoveryCommandIdle until ctx ends.
//
// It does not terminate the command: the startup process treats a command that dies from a signal as a fatal error, and
// would run it again after the restart.
func (s *Server) watchRecoveryCommand(ctx context.Context, postmaster int) {
	defer s.recoveryCommandIdle.Store(false)
	var command int
	var transferred uint64
	var since time.Time
	for sleep(ctx, restorePoll) == nil {
		current, total := recoveryCommand(postmaster)
		if current != command || total >= transferred+minProgressRate {
			command = current
			transferred = total
			since = time.Now()
		}
		s.recoveryCommandIdle.Store(command != 0 && time.Since(since) >= restoreIdleAfter)
	}
}

// recoveryCommand returns the process ID of the command that the startup process is running, or 0, and the number of
// bytes that the command and its descendants have read and written.
func recoveryCommand(postmaster int) (pid int, transferred uint64) {
	children := childrenOf(postmaster)
	i := slices.IndexFunc(children, func(c childProcess) bool { return c.is("startup") && len(c.programs) > 0 })
	if i < 0 {
		return 0, 0
	}
	for _, program := range children[i].programs {
		counts, _ := os.ReadFile(procFile(program, "io"))
		transferred += transferredBytes(string(counts))
	}
	return children[i].programs[0], transferred
}

// transferredBytes returns the sum of the bytes read and written according to the content of /proc/PID/io.
func transferredBytes(counts string) (sum uint64) {
	for line := range strings.Lines(counts) {
		name, value, _ := strings.Cut(line, ": ")
		n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
		if err == nil && (name == "rchar" || name == "wchar") {
			sum += n
		}
	}
	return sum
}
