// Package pgbackrest parses the settings of the pgbackrest method, builds pgBackRest's command lines, and lists backups.
package pgbackrest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/postgres/internal/backrest"
	"github.com/pgregent/pgregent/postgres/internal/shell"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// Method holds the settings of the pgbackrest method (`postgresql.pgbackrest`, or `bootstrap.pgbackrest` for a new
// cluster). Everything else is in pgBackRest's own configuration file.
type Method struct {
	stanza     string
	configFile string   // configuration file; empty: pgBackRest's default
	Repo       string   // repository number; empty: pgBackRest chooses
	Options    []string // options of the restore command
	// Recovery holds the recovery target of a new cluster. If it is empty, the whole archive is replayed.
	Recovery map[string]string
}

// ParseMethod parses the method's section.
func ParseMethod(m postgres.Method) (Method, error) {
	b := Method{Recovery: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(m.Section)) {
		value := fmt.Sprint(cmp.Or(m.Section[name], any("")))
		switch name {
		case "stanza":
			b.stanza = value
		case "config":
			b.configFile = value
		case "repo":
			b.Repo = value
		case "options":
			for _, option := range postgres.ProgramOptions(m.Section[name]) {
				b.Options = append(b.Options, "--"+strings.TrimPrefix(option, "--"))
			}
		case "target_time", "target_name", "target_lsn", "target_timeline", "target_inclusive":
			b.Recovery["recovery_"+name] = value
		case "no_leader", "same_cluster":
		default:
			return b, fmt.Errorf("unknown pgbackrest setting %s: list pgBackRest's options under options, or set command "+
				"to run your own script", name)
		}
	}
	if b.stanza == "" {
		return b, errors.New("the pgbackrest method requires the setting stanza")
	}
	ends := slices.DeleteFunc([]string{"target_lsn", "target_name", "target_time"}, func(name string) bool {
		return b.Recovery["recovery_"+name] == ""
	})
	if len(ends) > 1 { // PostgreSQL would report this only after the restore
		return b, fmt.Errorf("%s: only one recovery target may be set", strings.Join(ends, " and "))
	}
	return b, nil
}

// Args returns the arguments for a pgBackRest command, including those that select the repository.
func (b Method) Args(command string, more ...string) []string {
	args := []string{"--stanza=" + b.stanza}
	if b.configFile != "" {
		args = append(args, "--config="+b.configFile)
	}
	if b.Repo != "" {
		args = append(args, "--repo="+b.Repo)
	}
	for _, option := range b.Options {
		placed := strings.HasPrefix(option, "--tablespace-map") // the caller places the tablespaces
		if command == "restore" && !placed || strings.HasPrefix(option, "--repo") {
			args = append(args, option)
		}
	}
	return append(append(args, more...), command)
}

// RecoveryTargetOptions returns the options that select the newest backup before the recovery target. pgBackRest cannot
// do that for a named restore point.
func (b Method) RecoveryTargetOptions() []string {
	for _, kind := range []string{"time", "lsn"} {
		if at := b.Recovery["recovery_target_"+kind]; at != "" {
			return []string{"--type=" + kind, "--target=" + at}
		}
	}
	return []string{"--type=none"}
}

// RestoreCommand returns the restore_command for the repository.
func (b Method) RestoreCommand(dataDir string) string {
	var quoted []string
	for _, arg := range b.Args("archive-get", "--pg1-path="+dataDir) {
		quoted = append(quoted, strings.ReplaceAll(quoteShell(arg), "%", "%%"))
	}
	return "pgbackrest " + strings.Join(quoted, " ") + ` %f "%p"`
}

// shellSafePattern matches words that need no shell quoting.
var shellSafePattern = regexp.MustCompile(`^[A-Za-z0-9_./:=,@+-]+$`)

func quoteShell(word string) string {
	if shellSafePattern.MatchString(word) {
		return word
	}
	return shell.Quote(word)
}

// Backup is a backup that can be restored.
type Backup struct {
	backup.Backup
	Repo        int // the number of its repository
	Tablespaces []backrest.Tablespace
}

// readInfo describes the stanza, which must have a backup. Given a label, it lists only that backup, with its tablespaces.
func (b Method) readInfo(ctx context.Context, runner *programs.Runner, stallTimeout time.Duration, label string) (backrest.Stanza, error) {
	args := []string{"--output=json"}
	if label != "" {
		args = append(args, "--set="+label)
	}
	var out bytes.Buffer
	_, err := runner.Run(ctx, programs.Invocation{Program: "pgbackrest", Args: b.Args("info", args...), IsUserProgram: true,
		Stdout: &out, StallTimeout: stallTimeout})
	if err != nil {
		return backrest.Stanza{}, err
	}
	stanza, err := backrest.ParseInfo(out.Bytes())
	if err == nil && len(stanza.Backups) == 0 {
		err = fmt.Errorf("stanza %s has no backup: %s", b.stanza, stanza.Status.Message)
	}
	return stanza, err
}

// SelectBackup returns the newest usable backup, or the one named by the option set. If the history of the source is known, it
// passes over the backups that the source's cluster has abandoned.
func (b Method) SelectBackup(ctx context.Context, runner *programs.Runner, stallTimeout time.Duration,
	source postgres.TimelineInfo) (Backup, error) {
	stanza, err := b.readInfo(ctx, runner, stallTimeout, "")
	if err != nil {
		return Backup{}, err
	}
	wanted := programs.OptionValue(b.Options, "set")
	for _, one := range slices.Backward(stanza.Backups) {
		isSuitable := one.Label == wanted || wanted == "" && !one.HasBadPages && !isAbandoned(stanza, one, source)
		if !isSuitable {
			continue
		}
		found := Backup{Backup: stanza.Describe(one), Repo: one.Database.Repo}
		b.Repo = strconv.Itoa(found.Repo)
		set, err := b.readInfo(ctx, runner, stallTimeout, one.Label)
		if err == nil {
			found.Tablespaces = set.Backups[0].Tablespaces
		}
		return found, err
	}
	return Backup{}, fmt.Errorf("stanza %s has no usable backup", b.stanza)
}

// isAbandoned reports whether a backup, or the full backup that it depends on, has ended outside the history of the source. It
// then holds changes that the cluster has lost, even if it began before the fork.
func isAbandoned(stanza backrest.Stanza, b backrest.Backup, source postgres.TimelineInfo) bool {
	described := stanza.Describe(b)
	if !source.History.Known() || described.SystemID != source.SystemID {
		return false // The caller refuses a backup of another cluster.
	}
	return slices.ContainsFunc(stanza.Backups, func(part backrest.Backup) bool {
		isPart := part.Database == b.Database && (part.Label == b.Label || part.Label == described.Base)
		return isPart && part.LSN.Stop != 0 && !source.History.Contains(stanza.Describe(part).Stop)
	})
}
