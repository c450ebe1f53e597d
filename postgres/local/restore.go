package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgconf"
	"github.com/pgregent/pgregent/postgres/wal"
)

// An operator may have restored a backup into the data directory and set up recovery with recovery.signal and
// parameters in postgresql.auto.conf, as pgBackRest does. That recovery runs exactly as configured or not at all,
// because replaying the whole archive would bring back the mistake that the restore was meant to undo.
//
// It runs as a standby without an upstream and pauses at the target, so the server never promotes itself. Promote then
// ends the recovery there, as recovery_target_action = promote would.
//
// The recovery parameters are saved inside standby.signal. PostgreSQL ignores the file's content and removes it exactly
// when recovery ends, so after any crash the file shows whether recovery is still pending.

// copiedMarker is the content of standby.signal after a clone or rewind by pgregent. It shows that backup_label does not come
// from a restore.
const copiedMarker = "copied by pgregent\n"

// restoreFile is the content of standby.signal while the recovery of a restored backup is pending.
type restoreFile struct {
	Recovery map[string]string `json:"recovery"` // the non-empty recovery parameters
	// Replica reports whether the restored data has become a replica of another member. Only the parameters that supply
	// WAL still apply then.
	Replica bool `json:"replica,omitempty"`
}

func (r restoreFile) target() string {
	for _, name := range pgconf.TargetParameters() {
		if value := r.Recovery[name]; value != "" {
			return name + " = '" + value + "'"
		}
	}
	return ""
}

func (r restoreFile) restore() postgres.Restore {
	if r.Replica {
		return postgres.Restore{}
	}
	return postgres.Restore{Prepared: true, Target: r.target(), Action: r.Recovery["recovery_target_action"]}
}

// readRestoreFile reads standby.signal. ok is false if it contains no restoreFile.
func readRestoreFile(dir string) (r restoreFile, content string, ok bool) {
	path := filepath.Join(dir, "standby.signal")
	if info, err := os.Lstat(path); err != nil || info.Size() == 0 {
		return r, "", false
	}
	data, err := fsutil.ReadHead(path, fsutil.SmallFile)
	if err != nil {
		return r, "", false
	}
	return r, string(data), json.Unmarshal(data, &r) == nil && r.Recovery != nil
}

// restoreOf describes the pending recovery of a restored backup in dir, if any.
func restoreOf(dir string, c control) postgres.Restore {
	kept, content, ok := readRestoreFile(dir)
	if ok && !c.SignalRecovery {
		return kept.restore()
	}
	if !c.SignalRecovery && (content == copiedMarker || fsutil.Exists(filepath.Join(dir, "postmaster.pid"))) {
		return postgres.Restore{}
	}
	begun := c.State == postgres.ControlInArchiveRecovery || c.State == postgres.ControlShutDownInRecovery
	if !c.SignalRecovery && !c.BackupLabel && !(c.SignalStandby && begun) {
		return postgres.Restore{}
	}
	seen := restoreFile{Recovery: pgconf.ReadAutoConf(dir)}
	if !c.SignalRecovery && !c.BackupLabel && (seen.target() == "" || isLeftoverTarget(dir, c, seen.Recovery)) {
		return postgres.Restore{} // an ordinary stopped standby
	}
	return seen.restore()
}

// noCheckpoint is the invalid checkpoint location that pgBackRest writes to pg_control until recovery starts.
const noCheckpoint = 0xDEAD

// applyBackupLabel replaces the positions in c with those from backup_label.
func applyBackupLabel(dir string, c *control) {
	data, err := fsutil.ReadHead(filepath.Join(dir, "backup_label"), fsutil.SmallFile)
	if err != nil {
		return
	}
	m := regexp.MustCompile(`(?s)START WAL LOCATION: ([0-9A-F]+/[0-9A-F]+) .*CHECKPOINT LOCATION: ([0-9A-F]+/[0-9A-F]+)\n.*START TIMELINE: (\d+)`).FindSubmatch(data)
	if m == nil {
		return
	}
	redo, err1 := wal.ParseLSN(string(m[1]))
	at, err2 := wal.ParseLSN(string(m[2]))
	tl, err3 := wal.ParseTimeline(string(m[3]))
	if errors.Join(err1, err2, err3) == nil {
		c.redo, c.Checkpoint, c.MinRecovery = redo, wal.Position{Timeline: tl, LSN: at}, wal.Position{}
	}
}

// checkRecovered returns an error for an unrecovered backup, which must not start as a primary.
func checkRecovered(c control) error {
	if !c.Restore.Prepared && !c.BackupLabel {
		return nil
	}
	return fmt.Errorf("%w: it is a backup that has not been recovered; start it as a replica and promote it",
		postgres.ErrDataDir)
}

// pendingRestoreParameters returns the parameters of a pending restore, or nil. Before the first start it has PostgreSQL read them from
// the existing configuration, and saves them. The configuration files may be rewritten after that.
func (s *Server) pendingRestoreParameters(ctx context.Context, c *configChange) (map[string]string, error) {
	kept, _, ok := readRestoreFile(s.cfg.DataDir)
	_, notRunning := s.postmaster()
	if errors.Is(notRunning, postgres.ErrNotRunning) {
		now, err := s.controlOf(s.cfg.DataDir)
		if err != nil {
			return nil, err
		}
		if !now.Restore.Prepared && !ok {
			return nil, nil
		}
		if now.SignalRecovery || !ok {
			if kept.Recovery, err = s.readRecoveryParameters(ctx); err != nil {
				return nil, fmt.Errorf("read the recovery settings of the restored data directory: %w", err)
			}
			kept.Replica = false
		}
		kept.Replica = kept.Replica || c.up.Name != "" || c.up.Host != ""
		if err := s.saveRestoreFile(kept); err != nil {
			return nil, err
		}
	} else if !ok {
		return nil, nil
	} else if !kept.Replica && kept.target() == "" && c.up.Name+c.up.Host != "" { // the running server gets an upstream
		kept.Replica = true
		if err := s.saveRestoreFile(kept); err != nil {
			return nil, err
		}
	}
	out := maps.Clone(kept.Recovery)
	delete(out, "recovery_target_action")
	if kept.Replica {
		maps.DeleteFunc(out, func(name, _ string) bool {
			return strings.HasPrefix(name, "recovery_") || c.settings.RecoveryConf[name]+c.settings.Parameters[name] != ""
		})
	} else if kept.target() != "" {
		out["recovery_target_action"] = "pause" // see the comment at the top of this file
	}
	return out, nil
}

// withPrepared overlays a restore's parameters on the standby defaults. It removes the other target parameters, because
// PostgreSQL rejects a second target even if it is empty.
func withPrepared(recovery, prepared map[string]string) map[string]string {
	set := func(name string) bool { return prepared[name] != "" }
	if slices.ContainsFunc(pgconf.TargetParameters(), set) {
		for _, name := range pgconf.TargetParameters() {
			delete(recovery, name)
		}
	}
	maps.Copy(recovery, prepared)
	return recovery
}

// saveRestoreFile saves r in standby.signal and then removes recovery.signal. After a crash in between, the parameters are
// read again.
func (s *Server) saveRestoreFile(r restoreFile) error {
	if !r.Replica && r.target() != "" && r.Recovery["recovery_target_action"] == "shutdown" {
		return fmt.Errorf("recovery to %s with recovery_target_action = shutdown is not supported: "+
			"start PostgreSQL manually, or set recovery_target_action to promote or pause in postgresql.auto.conf", r.target())
	}
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := writeStandbySignal(s.cfg.DataDir, string(data)+"\n"); err != nil {
		return err
	}
	return fsutil.RemoveFile(s.data("recovery.signal"))
}

// readRecoveryParameters asks PostgreSQL for the recovery parameters in the existing configuration files.
func (s *Server) readRecoveryParameters(ctx context.Context) (map[string]string, error) {
	if err := s.restoreConfigs(); err != nil {
		return nil, err
	}
	file := s.configFile()
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		file = s.baseConfigFile()
	}
	all := map[string]string{}
	for _, name := range pgconf.RestoreParameters() {
		value, err := s.setting(ctx, file, name)
		if err != nil {
			return nil, err
		}
		if value != "" {
			all[name] = value
		}
	}
	return all, nil
}

// setting returns a parameter's value from a configuration file and its includes, using postgres -C.
func (s *Server) setting(ctx context.Context, configFile, name string) (string, error) {
	out, err := s.run(ctx, tool{program: "postgres",
		args: []string{"-D", s.cfg.DataDir, "--config_file=" + configFile, "-C", name}})
	return strings.TrimRight(out.stdout, "\n"), err
}
