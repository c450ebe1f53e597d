package simcluster

import (
	"fmt"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// restoreBackup prepares a stopped node's data directory for recovery from an archive that has all of its WAL, as an
// operator would. Without a target, all of the WAL is recovered.
func restoreBackup(a *arguments) {
	n := a.nextNode()
	if n.pg.state != pgStopped || n.disk.walTip == nil {
		panic(commandError{fmt.Errorf("%s must be stopped and have data", n.host)})
	}
	n.wasRestored = true
	r := postgres.PendingRestore{Prepared: true}
	tip := n.disk.walTip
	if to := a.nextOrEmpty(); to != "" {
		for at := must(wal.ParseLSN(to)); tip.parent != nil && tip.lsn > at; {
			tip = tip.parent
		}
		r.Target, r.Action = "recovery_target_lsn = '"+to+"'", a.nextOrEmpty()
	}
	n.disk = disk{dataState: postgres.DataReady, walTip: tip, newestTimeline: n.disk.newestTimeline,
		checkpointTimeline: tip.branch.tli, wasPrimary: true,
		restore: r}
}

// promoteManually recovers a stopped node's data directory, promotes it and shuts it down cleanly, as an operator would
// without the agent.
func promoteManually(n *Node) {
	d := &n.disk
	if n.pg.state != pgStopped || d.walTip == nil || n.agent != nil {
		panic(commandError{fmt.Errorf("%s must be stopped and have data", n.host)})
	}
	n.wasRestored = true
	d.newestTimeline = max(d.newestTimeline, d.walTip.branch.tli) + 1
	d.walTip = d.walTip.fork(d.newestTimeline)
	d.checkpointTimeline = d.newestTimeline
	d.wasPrimary, d.cleanlyShutDown, d.standbySignal = true, true, false
}

// finishRecovery ends the recovery with a promotion. If there was a recovery target, the history records it.
func (d *disk) finishRecovery() {
	if d.restore.Prepared && d.restore.Target != "" {
		h := &d.walTip.branch.history
		h.Restored, h.Switches[len(h.Switches)-1].Reason = h.Tip, "before WAL location (LSN)"
	}
	d.restore = postgres.PendingRestore{}
}
