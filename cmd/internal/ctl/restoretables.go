package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/pgregent/pgregent/cmd/internal/clientconfig"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/atomicfile"
)

// restoreTables restores a copy, writes some of its tables to a file, and removes the copy unless --keep is given.
func (s *session) restoreTables(ctx context.Context, o restoreFlags) error {
	a := s.app
	file, stdout := cmp.Or(o.output, defaultDumpFile(o.tables[0])), a.Out
	if file == "-" {
		a.redirectOutput(a.Err)
	} else if err := checkDumpFile(file); err != nil {
		return err
	}
	restored, err := s.createCopy(ctx, o)
	if err != nil {
		return err
	}
	if err := s.writeDump(ctx, admin.DumpOptions{Copy: restored.ID, Database: o.database, Tables: o.tables}, file, stdout); err != nil {
		return fmt.Errorf("cannot dump the tables: %v\nThe copy is kept for another attempt. To remove it: %s", withoutHTTPStatus(err),
			a.restoreCommandLine("--discard", restored.ID))
	}
	if o.keep != 0 {
		a.printCopy(restored)
	} else if err := s.admin.DiscardCopy(ctx, restored.ID); err != nil {
		a.printPlanWarning(fmt.Sprintf("copy %s remains until %s, because it could not be removed: %v", restored.ID,
			formatTime(restored.ExpiresAt), err))
	} else {
		a.outcome.Copies = nil
	}
	if file != "-" {
		a.outcome.File = file
		a.printAndRecordOutcome("Wrote %s to %s.", strings.Join(o.tables, ", "), file)
		s.printLoadCommands(file, o.database)
	}
	return nil
}

var unsafeInFileName = regexp.MustCompile(`[^\pL\pN_.]+`)

func defaultDumpFile(table string) string {
	return cmp.Or(strings.Trim(unsafeInFileName.ReplaceAllString(table, "_"), "_."), "table") + ".sql"
}

// checkDumpFile fails if the file cannot be created, so that the operator does not learn that after a long restore.
func checkDumpFile(file string) error {
	if _, err := os.Lstat(file); err == nil {
		return fmt.Errorf("%s exists; remove it, or name another file with --output", file)
	}
	probe, err := os.CreateTemp(filepath.Dir(file), ".pgregent-*")
	if err != nil {
		return fmt.Errorf("cannot create %s: %w; name another file with --output", file, errors.Unwrap(err))
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// writeDump writes a dump to a file, which gets its name only when it is complete, or to stdout if file is "-".
func (s *session) writeDump(ctx context.Context, o admin.DumpOptions, file string, stdout io.Writer) error {
	dump, err := s.admin.DumpTables(ctx, o)
	if err != nil {
		return err
	}
	defer func() { _ = dump.Close() }()
	var header dumpHeader
	if script := io.TeeReader(dump, &header); file == "-" {
		_, err = io.Copy(stdout, script)
	} else {
		err = atomicfile.WriteFrom(file, script, 0o600)
	}
	if err != nil {
		return err
	}
	for _, warning := range header.warnings() {
		s.app.printPlanWarning(warning)
	}
	return nil
}

func (s *session) printLoadCommands(file, database string) {
	a := s.app
	args := []string{"--load", file}
	if database != "" {
		args = append(args, "--database", database)
	}
	a.printLine("Loading it creates the tables, so rename any that exist first. To load it on a member:\n  %s", a.restoreCommandLine(args...))
	if members := s.memberServers(); len(members) > 0 {
		dsn := clientconfig.Target{Servers: members}.ConnString() + " dbname=" + quoteConnValue(cmp.Or(database, "postgres"))
		a.printLine("Or from anywhere, with a superuser's password:\n  psql -X -U %s -d %s -f %s",
			quoteForShell(cmp.Or(s.config.PostgreSQL.Superuser.Username, "postgres")), quoteForShell(dsn), quoteForShell(file))
	}
}

// loadTables runs a script with psql on the primary, as the superuser of the configuration file if that has one.
func (s *session) loadTables(ctx context.Context, file, database string) error {
	a := s.app
	leader, ok, err := s.pickMember("", "")
	if err != nil || !ok || leader.Host == "" {
		return cmp.Or(err, errors.New("the cluster has no leader"))
	}
	script, err := os.Open(file)
	if err != nil {
		return err
	}
	defer func() { _ = script.Close() }()
	if err := checkDumpIsComplete(script); err != nil {
		return err
	}

	program := "psql"
	if dir := s.config.PostgreSQL.BinDir; dir != "" && fileExists(filepath.Join(dir, program)) {
		program = filepath.Join(dir, program)
	}
	database = cmp.Or(database, "postgres")
	psql := exec.CommandContext(ctx, program, "--no-psqlrc", "--no-password", "--quiet", "--output", os.DevNull, "--file", "-")
	psql.Stdin, psql.Stdout, psql.Stderr = script, a.Err, a.Err
	psql.Env = s.superuserEnvironment(leader, database)
	psql.Dir = "/"
	if psql.SysProcAttr, err = attributesOfOwner(a.configFile()); err != nil {
		return err
	}
	if err := psql.Run(); err != nil {
		const connectionFailed = 2 // psql's exit status
		if psql.ProcessState.ExitCode() == connectionFailed && leader.Name != s.config.Name {
			return fmt.Errorf("cannot load %s: psql could not connect; run this command on the leader, %s", file, leader.Name)
		}
		return fmt.Errorf("cannot load %s: psql: %w", file, err)
	}
	a.printAndRecordOutcome("Loaded %s into database %s on %s.", file, database, leader.Name)
	return nil
}

// checkDumpIsComplete refuses a truncated file. psql would roll it back, but report success.
func checkDumpIsComplete(script *os.File) error {
	info, err := script.Stat()
	if err != nil {
		return err
	}
	tail := make([]byte, len(admin.DumpEnd))
	if _, err := script.ReadAt(tail, info.Size()-int64(len(tail))); err != nil || string(tail) != admin.DumpEnd {
		return fmt.Errorf("%s is not a complete file of pgregent restore --table: it does not end with %q", script.Name(), admin.DumpEnd)
	}
	return nil
}

// attributesOfOwner makes root run a program as the owner of the configuration file, who can choose the program through bin_dir.
func attributesOfOwner(configFile string) (*syscall.SysProcAttr, error) {
	attributes := &syscall.SysProcAttr{}
	if os.Geteuid() != 0 || configFile == "" {
		return attributes, nil
	}
	info, err := os.Stat(configFile)
	if err != nil {
		return nil, err
	}
	if owner := info.Sys().(*syscall.Stat_t); owner.Uid != 0 {
		attributes.Credential = &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}
	}
	return attributes, nil
}

// restoreCommandLine returns a restore command for the same cluster, for the operator to paste.
func (a *app) restoreCommandLine(args ...string) string {
	if a.configPath != "" {
		args = append(args, "-c", a.configPath)
	}
	line := "pgregent restore"
	for _, arg := range args {
		line += " " + quoteForShell(arg)
	}
	return line
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

func quoteForShell(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// quoteConnValue quotes a value for a libpq connection string.
func quoteConnValue(value string) string {
	if plainWord.MatchString(value) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}
