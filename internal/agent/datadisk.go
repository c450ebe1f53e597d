package agent

import (
	"os"
	"path/filepath"
	"time"

	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/agent/statedir"
	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/internal/sys/diskwait"
	"github.com/pgregent/pgregent/problem"
)

// diskMonitor reports slow and failed disks. If the disk of the data directory or of the WAL hangs, PostgreSQL still responds
// to the status query, which writes nothing. Without a periodic test write, the leader would keep its lease while all commits
// hang. The state directory tracks its own writes.
type diskMonitor struct {
	host      sched.Host
	stateDir  *statedir.Dir
	statePath string
	write     func() // writes to the disks; see Deps.ProbeDataDisk
	progress  diskwait.WriteTracker
	probedAt  time.Duration
}

// startProbeIfDue starts a write in the background, if the last one has returned and is at least interval old.
func (d *diskMonitor) startProbeIfDue(interval time.Duration) {
	began := d.host.Now()
	isDue := d.progress.Idle() && began-d.probedAt >= interval
	if d.write == nil || !isDue {
		return
	}
	d.probedAt = began
	d.progress.Begin(began)
	d.host.Go(func() {
		d.host.Call(d.write)
		d.progress.End(began, d.host.Now())
	})
}

func (d *diskMonitor) stalledFor() time.Duration { return d.progress.StalledFor(d.host.Now()) }

// problems reports the disks of the state directory, the data directory and the WAL that are slow or have failed.
func (d *diskMonitor) problems() []problem.Problem {
	return append(d.stateDir.Problems(d.statePath),
		d.progress.Problems(d.host.Now(), "data", "the data directory or its pg_wal")...)
}

// hasFailed reports whether the disk of the state directory, the data directory or the WAL has stopped completing
// writes.
func (d *diskMonitor) hasFailed() bool {
	return d.stateDir.Failed() || d.stalledFor() >= diskwait.Timeout
}

// probeDataDisk writes to the file systems of the data directory and the WAL. It skips that of the state directory,
// which has its own probe.
//
// The write is an update of the directory's access time, followed by fsync. A file would need free space, would be
// copied by backups, and would make an empty data directory unusable for initdb and pg_basebackup. Errors are ignored,
// because only a hang matters.
func probeDataDisk(dataDir, stateDir string) {
	probed := stateDir
	for _, dir := range []string{dataDir, filepath.Join(dataDir, "pg_wal")} {
		if !atomicfile.OnDifferentFileSystems(dir, probed) || !atomicfile.OnDifferentFileSystems(dir, stateDir) {
			continue
		}
		probed = dir
		_ = os.Chtimes(dir, time.Now(), time.Time{})
		if f, err := os.Open(dir); err == nil {
			_ = f.Sync()
			_ = f.Close()
		}
	}
}
