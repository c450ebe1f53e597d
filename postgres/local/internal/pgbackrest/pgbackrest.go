// Package pgbackrest parses the settings of the pgbackrest method, builds pgBackRest's command lines, and lists backups.
package pgbackrest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/postgres"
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
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Backup holds the relevant fields of a backup in the output of pgbackrest info --output=json.
type Backup struct {
	Label    string `json:"label"`
	Damaged  bool   `json:"error"`
	Database struct {
		ID   int `json:"id"`
		Repo int `json:"repo-key"`
	} `json:"database"`
	Info struct {
		Size uint64 `json:"size"`
	} `json:"info"`
	Tablespaces []struct {
		At   string `json:"destination"`
		Name string `json:"name"`
	} `json:"tablespace"`
	SystemID string `json:"-"`
}

// listBackups lists the stanza's backups, oldest first. Given a label, it returns that backup with its tablespaces.
func (b Method) listBackups(ctx context.Context, runner *programs.Runner, stallTimeout time.Duration, label string) ([]Backup, error) {
	args := []string{"--output=json"}
	if label != "" {
		args = append(args, "--set="+label)
	}
	out, err := runner.Run(ctx, programs.Invocation{Program: "pgbackrest", Args: b.Args("info", args...), IsUserProgram: true, StallTimeout: stallTimeout})
	if err != nil {
		return nil, err
	}
	var stanzas []struct {
		Backups   []Backup `json:"backup"`
		Databases []struct {
			ID       int    `json:"id"`
			Repo     int    `json:"repo-key"`
			SystemID uint64 `json:"system-id"`
		} `json:"db"`
		Status struct {
			Message string `json:"message"`
		} `json:"status"`
	}
	if err := json.Unmarshal([]byte(out.Stdout), &stanzas); err != nil || len(stanzas) == 0 {
		return nil, fmt.Errorf("parse the output of pgbackrest info for stanza %s: %w", b.stanza, err)
	}
	stanza := stanzas[0]
	if len(stanza.Backups) == 0 {
		return nil, fmt.Errorf("stanza %s has no backup: %s", b.stanza, stanza.Status.Message)
	}
	for i := range stanza.Backups {
		for _, d := range stanza.Databases {
			if one := &stanza.Backups[i]; d.ID == one.Database.ID && d.Repo == one.Database.Repo {
				one.SystemID = strconv.FormatUint(d.SystemID, 10)
			}
		}
	}
	return stanza.Backups, nil
}

// SelectBackup returns the newest usable backup, or the one named by the option set.
func (b Method) SelectBackup(ctx context.Context, runner *programs.Runner, stallTimeout time.Duration) (Backup, error) {
	all, err := b.listBackups(ctx, runner, stallTimeout, "")
	if err != nil {
		return Backup{}, err
	}
	wanted := programs.OptionValue(b.Options, "set")
	for _, one := range slices.Backward(all) {
		if !one.Damaged && (wanted == "" || wanted == one.Label) {
			b.Repo = strconv.Itoa(one.Database.Repo)
			set, err := b.listBackups(ctx, runner, stallTimeout, one.Label) // only this form lists the tablespaces
			if err == nil && len(set) > 0 {
				one.Tablespaces = set[0].Tablespaces
			}
			return one, err
		}
	}
	return Backup{}, fmt.Errorf("stanza %s has no usable backup", b.stanza)
}
