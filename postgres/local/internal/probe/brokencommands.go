package probe

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/pgregent/pgregent/internal/pg/archivefilter"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// shellCommandsSQL returns the shell commands that the server runs in its current role or after a promotion.
const shellCommandsSQL = `(SELECT json_object_agg(name, setting) FROM pg_settings WHERE name = 'archive_command'
	OR name IN ('restore_command', 'recovery_end_command') AND pg_is_in_recovery())`

var errArchiveHangs = errors.New("timed out examining the paths in archive_command and restore_command")

// findBrokenCommands checks whether the programs and directories that the configured shell commands name exist, without
// running the commands. It gives up when ctx ends, because the file system of a WAL archive may hang.
func (m *monitor) findBrokenCommands(ctx context.Context, commands map[string]string) ([]feature.BrokenCommand, error) {
	if !m.examiningCommands.TryLock() {
		// An earlier call still hangs in the file system. Each further call would block another thread.
		return nil, errArchiveHangs
	}
	broken, ok := fsutil.RunOrAbandon(ctx, func() (broken []feature.BrokenCommand) {
		defer m.examiningCommands.Unlock()
		for _, setting := range slices.Sorted(maps.Keys(commands)) {
			command := archivefilter.UnwrapCommand(commands[setting])
			err := m.Programs.CheckFirstProgram(ctx, m.Dir.Path, command)
			suspected := err == nil && setting == "archive_command"
			if suspected {
				err = m.Programs.CheckPathsInArguments(ctx, m.Dir.Path, command)
			}
			if err != nil {
				broken = append(broken, feature.BrokenCommand{Setting: setting, Cause: err.Error(), Suspected: suspected})
			}
		}
		return broken
	})
	if !ok {
		return nil, errArchiveHangs
	}
	return broken, nil
}
