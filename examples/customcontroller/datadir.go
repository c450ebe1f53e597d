package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// readControl reads pg_control and the files next to it.
func (c *Controller) readControl(ctx context.Context) (control postgres.Control, err error) {
	out, err := c.pgCommand(ctx, "pg_controldata", c.DataDir).CombinedOutput()
	if err != nil || strings.Contains(strings.ToLower(string(out)), "warning") { // for example, a wrong checksum
		return control, errors.Join(fmt.Errorf("pg_controldata failed: %.200s", out), err)
	}
	fields := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = strings.TrimSpace(value)
	}
	version, err := os.ReadFile(c.dataPath("PG_VERSION"))
	errs := []error{err}
	scan := func(text string, to any) {
		_, err := fmt.Sscan(text, to)
		errs = append(errs, err)
	}
	scan(string(version), &control.CatalogMajor)
	scan(fields["Database system identifier"], &control.SystemID)
	scan(fields["Bytes per WAL segment"], &control.WALSegmentSize)
	scan(fields["Latest checkpoint's TimeLineID"], &control.Checkpoint.Timeline)
	scan(fields["Min recovery ending loc's timeline"], &control.MinRecovery.Timeline)
	errs = append(errs,
		control.Checkpoint.LSN.UnmarshalText([]byte(fields["Latest checkpoint location"])),
		control.MinRecovery.LSN.UnmarshalText([]byte(fields["Minimum recovery ending location"])))
	if err := errors.Join(errs...); err != nil {
		return control, fmt.Errorf("read pg_control: %w", err)
	}
	control.State = postgres.ControlState(fields["Database cluster state"])
	control.SignalStandby = c.dataFileExists("standby.signal")
	control.BackupLabel = c.dataFileExists("backup_label")
	control.PostmasterPIDNow, _ = c.lockFilePID() // Command reports a damaged file.
	control.TimelineHistory, err = c.readHistory(max(control.Checkpoint.Timeline, control.MinRecovery.Timeline))
	return control, err
}

func (c *Controller) readHistory(timeline wal.Timeline) (wal.History, error) {
	if timeline == 1 {
		return wal.History{Tip: 1}, nil
	}
	text, err := os.ReadFile(c.dataPath("pg_wal/" + timeline.HistoryFileName()))
	if err != nil {
		return wal.History{}, err
	}
	return wal.ParseHistory(timeline, text)
}

// lockFilePID returns the PID in postmaster.pid, or 0 if there is no such file.
func (c *Controller) lockFilePID() (pid int, err error) {
	text, err := os.ReadFile(c.dataPath("postmaster.pid"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err == nil {
		_, err = fmt.Sscan(string(text), &pid)
	}
	if err != nil {
		return 0, fmt.Errorf("read postmaster.pid: %w", err)
	}
	return pid, nil
}

// waldumpLinePattern matches a line of pg_waldump's output, and captures the record's length, its LSN and its kind.
var waldumpLinePattern = regexp.MustCompile(`^rmgr: \w+ +len \(rec/tot\): +\d+/ *(\d+), .*?lsn: ([0-9A-F/]+),.*? desc: (\w*)`)

// WALEnd implements postgres.Controller. It finds the last valid record of the newest timeline with pg_waldump.
func (c *Controller) WALEnd(ctx context.Context) (end wal.Position, err error) {
	if c.isRunning() {
		return end, errors.New("find the end of WAL: the server is running")
	}
	control, controlErr := c.readControl(ctx)
	files, err := os.ReadDir(c.dataPath("pg_wal"))
	if err := errors.Join(controlErr, err); err != nil {
		return end, err
	}
	for _, file := range files {
		if timeline, _, err := wal.ParseSegmentName(file.Name(), control.WALSegmentSize); err == nil {
			end.Timeline = max(end.Timeline, timeline)
		}
	}
	history, err := c.readHistory(end.Timeline)
	if err != nil {
		return end, err
	}
	begin, _ := history.StartLSN(end.Timeline)
	start := max(begin, control.Checkpoint.LSN)

	dump := c.pgCommand(ctx, "pg_waldump", "--path", c.dataPath("pg_wal"), "--timeline", fmt.Sprint(end.Timeline),
		"--start", start.String())
	out, err := dump.StdoutPipe()
	if err == nil {
		err = dump.Start()
	}
	if err != nil {
		return end, err
	}
	var last []string
	for lines := bufio.NewReader(out); err == nil; {
		var line string
		line, err = lines.ReadString('\n')
		if record := waldumpLinePattern.FindStringSubmatch(line); record != nil {
			last = record
		}
	}
	// pg_waldump exits with status 1 at the first invalid record.
	if err := dump.Wait(); last == nil || dump.ProcessState.ExitCode() != 1 {
		return end, errors.Join(fmt.Errorf("pg_waldump cannot read the WAL from %v", start), err)
	}
	length, lengthErr := strconv.ParseUint(last[1], 10, 32)
	lsn, lsnErr := wal.ParseLSN(last[2])
	end.LSN = lsn.RecordEnd(length, control.WALSegmentSize)
	if size := wal.LSN(control.WALSegmentSize); last[3] == "SWITCH" { // The rest of the segment is unused.
		end.LSN = (end.LSN + size - 1) / size * size
	}
	return end, errors.Join(lengthErr, lsnErr)
}

// pgCommand returns a command for a PostgreSQL program, with untranslated output.
func (c *Controller) pgCommand(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(c.BinDir, name), args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	return cmd
}

func (c *Controller) dataFileExists(name string) bool {
	_, err := os.Stat(c.dataPath(name))
	return err == nil
}
