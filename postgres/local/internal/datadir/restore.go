package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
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

// CopiedSignalContent is the content of standby.signal after a clone or rewind by pgregent. It shows that backup_label
// does not come from a restore.
const CopiedSignalContent = "copied by pgregent\n"

// PendingRecovery is the content of standby.signal while the recovery of a restored backup is pending.
type PendingRecovery struct {
	Recovery map[string]string `json:"recovery"` // the non-empty recovery parameters
	// Replica reports whether the restored data has become a replica of another member. Only the parameters that supply
	// WAL still apply then.
	Replica bool `json:"replica,omitempty"`
}

// RecoveryTargetLine returns the recovery target as a line of a configuration file, or "".
func (r PendingRecovery) RecoveryTargetLine() string {
	for _, name := range pgconf.RecoveryTargetParameters() {
		if value := r.Recovery[name]; value != "" {
			return name + " = '" + value + "'"
		}
	}
	return ""
}

func (r PendingRecovery) toRestoreStatus() postgres.PendingRestore {
	if r.Replica {
		return postgres.PendingRestore{}
	}
	return postgres.PendingRestore{Prepared: true, Target: r.RecoveryTargetLine(), Action: r.Recovery["recovery_target_action"]}
}

// ReadPendingRecovery reads standby.signal. ok is false if it contains no PendingRecovery.
func ReadPendingRecovery(dir string) (r PendingRecovery, content string, ok bool) {
	path := filepath.Join(dir, "standby.signal")
	if info, err := os.Lstat(path); err != nil || info.Size() == 0 {
		return r, "", false
	}
	data, err := fsutil.ReadHead(path, fsutil.SmallFileLimit)
	if err != nil {
		return r, "", false
	}
	return r, string(data), json.Unmarshal(data, &r) == nil && r.Recovery != nil
}

// describePendingRestore describes the pending recovery of a restored backup in dir, if any.
func describePendingRestore(dir string, c Control) postgres.PendingRestore {
	kept, content, ok := ReadPendingRecovery(dir)
	if ok && !c.SignalRecovery {
		return kept.toRestoreStatus()
	}
	if !c.SignalRecovery && (content == CopiedSignalContent || fsutil.Exists(filepath.Join(dir, "postmaster.pid"))) {
		return postgres.PendingRestore{}
	}
	begun := c.State == postgres.ControlInArchiveRecovery || c.State == postgres.ControlShutDownInRecovery
	if !c.SignalRecovery && !c.BackupLabel && !(c.SignalStandby && begun) {
		return postgres.PendingRestore{}
	}
	seen := PendingRecovery{Recovery: pgconf.ReadAutoConf(dir)}
	if !c.SignalRecovery && !c.BackupLabel && (seen.RecoveryTargetLine() == "" || isLeftoverRecoveryTarget(dir, c, seen.Recovery)) {
		return postgres.PendingRestore{} // an ordinary stopped standby
	}
	return seen.toRestoreStatus()
}

// noCheckpoint is the invalid checkpoint location that pgBackRest writes to pg_control until recovery starts.
const noCheckpoint = 0xDEAD

// applyBackupLabel replaces the positions in c with those from backup_label.
func applyBackupLabel(dir string, c *Control) {
	data, err := fsutil.ReadHead(filepath.Join(dir, "backup_label"), fsutil.SmallFileLimit)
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
		c.Redo, c.Checkpoint, c.MinRecovery = redo, wal.Position{Timeline: tl, LSN: at}, wal.Position{}
	}
}

// CheckBackupRecovered returns an error for an unrecovered backup, which must not start as a primary.
func CheckBackupRecovered(c Control) error {
	if !c.Restore.Prepared && !c.BackupLabel {
		return nil
	}
	return fmt.Errorf("%w: it is a backup that has not been recovered; start it as a replica and promote it",
		postgres.ErrDataDir)
}

// SavePendingRecovery saves r in standby.signal and then removes recovery.signal. After a crash in between, the
// parameters are read again.
func (d *Dir) SavePendingRecovery(r PendingRecovery) error {
	if !r.Replica && r.RecoveryTargetLine() != "" && r.Recovery["recovery_target_action"] == "shutdown" {
		return fmt.Errorf("recovery to %s with recovery_target_action = shutdown is not supported: "+
			"start PostgreSQL manually, or set recovery_target_action to promote or pause in postgresql.auto.conf", r.RecoveryTargetLine())
	}
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := WriteStandbySignal(d.Path, string(data)+"\n"); err != nil {
		return err
	}
	return atomicfile.Remove(d.Join("recovery.signal"))
}

// isLeftoverRecoveryTarget reports whether the recovery target in postgresql.auto.conf of the stopped standby in dir is a
// leftover, for example of pg_createsubscriber or ALTER SYSTEM, and not that of a restore in progress. The caller has
// found neither recovery.signal nor backup_label. Configure removes a leftover.
func isLeftoverRecoveryTarget(dir string, c Control, parameters map[string]string) bool {
	// pgregent and Patroni pass cluster_name on the command line, so the server last ran as an ordinary member.
	// Backups omit postmaster.opts, and a restore that pgregent runs is recorded in standby.signal.
	options, _ := fsutil.ReadHead(filepath.Join(dir, "postmaster.opts"), fsutil.SmallFileLimit)
	if bytes.Contains(options, []byte(`"--cluster_name=`)) {
		return true
	}
	// Recovery cannot have passed its own target.
	target, err := wal.ParseLSN(parameters["recovery_target_lsn"])
	return err == nil && target < c.Redo
}
