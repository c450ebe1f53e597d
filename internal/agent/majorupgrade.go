package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/lease"
	"github.com/pgregent/pgregent/postgres"
)

// This file lets other tools run pg_upgrade while the cluster is paused. Package policy has the decisions, and
// docs/decisions/2026-12-26-upgrades-by-other-tools.md the reasons.

// standbySignalTimeout limits the creation or removal of standby.signal.
const standbySignalTimeout = 10 * time.Second

// isOpenForMaintenance reports whether the data directory is that of the last leader's primary in a paused cluster.
// It then has no standby.signal, with which pg_upgrade fails.
func (n *Node) isOpenForMaintenance() bool {
	record, _, valid, _ := n.lease.Record()
	leader := n.store.Leader.Name // A Patroni member does not write the lease record.
	isLastLeader := valid && record.Holder == n.cfg.Name && (leader == "" || leader == n.cfg.Name)
	return n.config.Pause && !n.config.StandbyCluster && isLastLeader && n.hasPrimaryData() && n.postgres.CanSetStandbySignal()
}

// hasPrimaryData reports whether a primary has last written the data directory, and it is not a restored backup.
func (n *Node) hasPrimaryData() bool {
	c := n.server.Control
	isBackup := c.BackupLabel || c.SignalRecovery || c.Restore.Prepared
	inRecovery := c.State == postgres.ControlInArchiveRecovery || c.State == postgres.ControlShutDownInRecovery
	return n.server.Data == postgres.DataReady && !isBackup && !inRecovery
}

// mustRemoveStandbySignal reports whether standby.signal exists although the data directory is open for maintenance.
func (n *Node) mustRemoveStandbySignal() bool {
	return n.server.Control.SignalStandby && n.isOpenForMaintenance()
}

// reconcileStandbySignal removes standby.signal while the data directory is open for maintenance, and creates it again
// afterwards (hazard A17). It runs at the end of an HA cycle in which no task is running.
func (n *Node) reconcileStandbySignal(ctx context.Context) {
	if !n.postgres.CanSetStandbySignal() || n.guard.Err != nil {
		return
	}
	if n.guard.Postmaster.Running && !n.server.RunsAsPrimary() {
		return // A starting server may be about to read the file.
	}
	// In a pause, a directory of another database system may be the target of a running pg_upgrade.
	isManaged := !n.config.Pause || n.server.Control.SystemID == n.store.Initialize.SystemID
	missing := !n.server.Control.SignalStandby && n.hasPrimaryData() && isManaged && !n.isOpenForMaintenance()
	if !missing && !n.mustRemoveStandbySignal() {
		return
	}
	n.postgres.TryRunInBackground(ctx, "standby.signal", standbySignalTimeout, func(ctx context.Context) error {
		if err := n.postgres.SetStandbySignal(ctx, missing); err != nil {
			return err
		}
		if !missing {
			n.log.Info("removed standby.signal for the duration of the pause; a manual start yields a primary")
		}
		n.inbox.WakeLoop()
		return nil
	})
}

// unconfirmedDataMajor returns the value of cluster.Member.DataMajor.
func (n *Node) unconfirmedDataMajor() int {
	if n.server.Data != postgres.DataReady || n.server.Control.SystemID == n.store.Initialize.SystemID {
		return 0
	}
	return n.server.Control.CatalogMajor
}

// forgetPreviousSystem extends an acquisition so that it removes what the DCS holds about the WAL of the database
// system before a major upgrade.
func forgetPreviousSystem(step *lease.Step) error {
	for _, key := range []string{cluster.KeyHistory, cluster.KeyStatus, cluster.KeySync} {
		step.Txn.Then = append(step.Txn.Then, dcs.Delete(key))
	}
	return step.SetMetadata(nil)
}
