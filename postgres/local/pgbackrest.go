package local

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// backRest holds the settings of the pgbackrest method (`postgresql.pgbackrest`, or `bootstrap.pgbackrest` for a new
// cluster). Everything else is in pgBackRest's own configuration file.
type backRest struct {
	stanza  string
	config  string   // configuration file; empty: pgBackRest's default
	repo    string   // repository number; empty: pgBackRest chooses
	options []string // options of the restore command
	// recovery holds the recovery target of a new cluster. If it is empty, the whole archive is replayed.
	recovery map[string]string
}

// backRestOf parses the method's section.
func backRestOf(m postgres.Method) (backRest, error) {
	b := backRest{recovery: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(m.Section)) {
		value := fmt.Sprint(cmp.Or(m.Section[name], any("")))
		switch name {
		case "stanza":
			b.stanza = value
		case "config":
			b.config = value
		case "repo":
			b.repo = value
		case "options":
			for _, option := range postgres.Options(m.Section[name]) {
				b.options = append(b.options, "--"+strings.TrimPrefix(option, "--"))
			}
		case "target_time", "target_name", "target_lsn", "target_timeline", "target_inclusive":
			b.recovery["recovery_"+name] = value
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
		return b.recovery["recovery_"+name] == ""
	})
	if len(ends) > 1 { // PostgreSQL would report this only after the restore
		return b, fmt.Errorf("%s: only one recovery target may be set", strings.Join(ends, " and "))
	}
	return b, nil
}

// args returns the arguments for a pgBackRest command, including those that select the repository.
func (b backRest) args(command string, more ...string) []string {
	args := []string{"--stanza=" + b.stanza}
	if b.config != "" {
		args = append(args, "--config="+b.config)
	}
	if b.repo != "" {
		args = append(args, "--repo="+b.repo)
	}
	for _, option := range b.options {
		placed := strings.HasPrefix(option, "--tablespace-map") // handled by tablespacesOf
		if command == "restore" && !placed || strings.HasPrefix(option, "--repo") {
			args = append(args, option)
		}
	}
	return append(append(args, more...), command)
}

// target returns the options that select the newest backup before the recovery target. pgBackRest cannot do that for a
// named restore point.
func (b backRest) target() []string {
	for _, kind := range []string{"time", "lsn"} {
		if at := b.recovery["recovery_target_"+kind]; at != "" {
			return []string{"--type=" + kind, "--target=" + at}
		}
	}
	return []string{"--type=none"}
}

// restoreCommand returns the restore_command for the repository.
func (b backRest) restoreCommand(dataDir string) string {
	var quoted []string
	for _, arg := range b.args("archive-get", "--pg1-path="+dataDir) {
		quoted = append(quoted, strings.ReplaceAll(quoteShell(arg), "%", "%%"))
	}
	return "pgbackrest " + strings.Join(quoted, " ") + ` %f "%p"`
}

// plainWord matches words that need no shell quoting.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9_./:=,@+-]+$`)

func quoteShell(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// backup holds the relevant fields of a backup in the output of pgbackrest info --output=json.
type backup struct {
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
	systemID string
}

// info lists the stanza's backups, oldest first. Given a label, it returns that backup with its tablespaces.
func (b backRest) info(ctx context.Context, s *Server, label string) ([]backup, error) {
	args := []string{"--output=json"}
	if label != "" {
		args = append(args, "--set="+label)
	}
	out, err := s.run(ctx, tool{program: "pgbackrest", args: b.args("info", args...), userProgram: true, stallTimeout: s.cfg.CopyIdle})
	if err != nil {
		return nil, err
	}
	var stanzas []struct {
		Backups   []backup `json:"backup"`
		Databases []struct {
			ID       int    `json:"id"`
			Repo     int    `json:"repo-key"`
			SystemID uint64 `json:"system-id"`
		} `json:"db"`
		Status struct {
			Message string `json:"message"`
		} `json:"status"`
	}
	if err := json.Unmarshal([]byte(out.stdout), &stanzas); err != nil || len(stanzas) == 0 {
		return nil, fmt.Errorf("parse the output of pgbackrest info for stanza %s: %w", b.stanza, err)
	}
	stanza := stanzas[0]
	if len(stanza.Backups) == 0 {
		return nil, fmt.Errorf("stanza %s has no backup: %s", b.stanza, stanza.Status.Message)
	}
	for i := range stanza.Backups {
		for _, d := range stanza.Databases {
			if one := &stanza.Backups[i]; d.ID == one.Database.ID && d.Repo == one.Database.Repo {
				one.systemID = strconv.FormatUint(d.SystemID, 10)
			}
		}
	}
	return stanza.Backups, nil
}

// last returns the newest usable backup, or the one named by the option set.
func (b backRest) last(ctx context.Context, s *Server) (backup, error) {
	all, err := b.info(ctx, s, "")
	if err != nil {
		return backup{}, err
	}
	wanted := optionValue(b.options, "set")
	for _, one := range slices.Backward(all) {
		if !one.Damaged && (wanted == "" || wanted == one.Label) {
			b.repo = strconv.Itoa(one.Database.Repo)
			set, err := b.info(ctx, s, one.Label) // only this form lists the tablespaces
			if err == nil && len(set) > 0 {
				one.Tablespaces = set[0].Tablespaces
			}
			return one, err
		}
	}
	return backup{}, fmt.Errorf("stanza %s has no usable backup", b.stanza)
}

// checkSpaceForBackup checks the free space for a backup. It skips backups with tablespaces, because pgBackRest does not
// report how much of the size is theirs.
func (s *Server) checkSpaceForBackup(b backup) error {
	if len(b.Tablespaces) > 0 {
		return nil
	}
	return s.checkFreeSpace(b.Info.Size, "the backup "+b.Label)
}

// fromBackRest restores the newest backup into dir for a replica. The leader supplies only the WAL that the archive
// lacks.
func (s *Server) fromBackRest(ctx context.Context, m postgres.Method, from postgres.Source, dir string,
	progress func(postgres.Progress)) (externalDirs, error) {
	b, err := backRestOf(m)
	if err != nil {
		return nil, err
	}
	last, err := b.last(ctx, s)
	if err != nil {
		return nil, err
	}
	if from.SystemID != "" && last.systemID != from.SystemID {
		return nil, fmt.Errorf("%w: backup %s has system identifier %s, but the cluster has %s", postgres.ErrSystemID,
			last.Label, last.systemID, from.SystemID)
	}
	if err := s.checkSpaceForBackup(last); err != nil {
		return nil, err
	}
	spaces := s.tablespacesOf(b, last)
	if waldir := s.walDir(); waldir != "" {
		spaces = append(spaces, externalDir{at: waldir})
	}
	external, err := s.planExternalDirs(spaces, last.systemID)
	if err == nil {
		err = external.remove()
	}
	if err == nil {
		err = s.restoreBackup(ctx, b, last, dir, external, progress, "--type=none")
	}
	if err == nil {
		err = external.moveWAL(dir)
	}
	if err == nil {
		err = s.makeReplica(ctx, dir, from, b.restoreCommand(s.cfg.DataDir))
	}
	return external, err
}

// tablespacesOf returns the target directories of a backup's tablespaces.
func (s *Server) tablespacesOf(b backRest, last backup) (spaces []externalDir) {
	all := optionValue(b.options, "tablespace-map-all")
	for _, t := range last.Tablespaces {
		at := filepath.Clean(t.At)
		at = cmp.Or(s.mappedTablespace(at), at)
		if all != "" {
			at = filepath.Join(all, t.Name)
		}
		at = filepath.Clean(cmp.Or(optionValue(b.options, "tablespace-map="+t.Name), at))
		spaces = append(spaces, externalDir{at: at, option: "--tablespace-map=" + t.Name + "="})
	}
	return spaces
}

// restoreBackup runs pgbackrest restore, which verifies the checksum of each file.
func (s *Server) restoreBackup(ctx context.Context, b backRest, last backup, dir string, external externalDirs,
	progress func(postgres.Progress), more ...string) error {
	more = append(more, "--pg1-path="+dir, "--log-level-console=off", "--log-level-stderr=detail")
	for _, d := range external {
		if d.option != "" {
			more = append(more, d.option+d.new)
		}
	}
	if optionValue(b.options, "set") == "" && last.Label != "" {
		more = append(more, "--set="+last.Label)
		if b.repo == "" {
			more = append(more, "--repo="+strconv.Itoa(last.Database.Repo))
		}
	}
	restored := regexp.MustCompile(`restore file .*, ([0-9.]+)%\)`)
	lines := func(line string) {
		if found := restored.FindStringSubmatch(line); found != nil {
			percent, _ := strconv.ParseFloat(found[1], 64)
			progress(postgres.Progress{DoneBytes: uint64(percent / 100 * float64(last.Info.Size)),
				TotalBytes: last.Info.Size})
		}
	}
	_, err := s.run(ctx, tool{program: "pgbackrest", args: b.args("restore", more...), userProgram: true, lines: lines,
		stallTimeout: s.cfg.CopyIdle})
	return explainNoSpace(err, dir)
}

// moveWAL moves pg_wal to the external WAL directory, if there is one.
func (o externalDirs) moveWAL(dir string) error {
	for _, d := range o {
		if d.option != "" {
			continue // a tablespace
		}
		if err := fsutil.MoveAndLink(filepath.Join(dir, "pg_wal"), d.new); err != nil {
			return err
		}
	}
	return nil
}
