package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/lineage"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// This file lets other tools run pg_upgrade while the cluster is paused or, on Kubernetes, shut down. Package policy has
// the decisions, and docs/internals/decisions/2026-12-26-upgrades-by-other-tools.md the reasons.

// standbySignalTimeout limits the creation or removal of standby.signal.
const standbySignalTimeout = 10 * time.Second

// isLastPrimaryOfPausedCluster reports whether the data directory is that of the last leader's primary in a paused cluster.
// It then has no standby.signal, with which pg_upgrade fails.
func (n *Node) isLastPrimaryOfPausedCluster() bool { return n.config.Pause && n.isLastPrimary() }

// isLastPrimary reports whether the data directory is that of the last leader's primary, as far as this node knows.
func (n *Node) isLastPrimary() bool {
	record, _, valid, _ := n.lease.Record()
	leader := n.store.Leader.Name // A Patroni member does not write the lease record.
	isLastLeader := valid && record.Holder == n.cfg.Name && (leader == "" || leader == n.cfg.Name)
	if n.config.StandbyCluster || !n.postgres.CanSetStandbySignal() {
		return false
	}
	isReplaced := n.lineage.StandbySignalState.Replaced || n.store.HasOtherPrimary(n.cfg.Name) // by a manual promotion
	return isLastLeader && n.hasPrimaryData() && !isReplaced
}

// hasPrimaryData reports whether a primary has last written the data directory, and it is not a restored backup.
func (n *Node) hasPrimaryData() bool {
	c := n.server.Control
	isBackup := c.BackupLabel || c.SignalRecovery || c.Restore.Prepared
	inRecovery := c.State == postgres.ControlInArchiveRecovery || c.State == postgres.ControlShutDownInRecovery
	return n.server.Data == postgres.DataReady && !isBackup && !inRecovery
}

// mustRemoveStandbySignal reports whether standby.signal exists although the data directory is that of the last primary
// of a paused cluster. The guard writes the file once for each run of a primary, and the agent removes it only once. An
// operator who creates it again wants a standby.
func (n *Node) mustRemoveStandbySignal() bool {
	alreadyRemoved := n.lineage.StandbySignalState.SignalRemovedFor == n.lastPrimaryRunID()
	return n.server.Control.SignalStandby && !alreadyRemoved && n.isLastPrimaryOfPausedCluster()
}

// lastPrimaryRunID identifies the last occasion on which the guard wrote standby.signal.
func (n *Node) lastPrimaryRunID() string {
	return fmt.Sprintf("%s/%d/%d", n.guard.Nonce, n.guard.Epoch, n.guard.Postmaster.PID)
}

// trackOtherPrimaryWhileStopped remembers that another member has been a primary while the local one was stopped. That
// member may have commits that this one lacks, even after it has stopped too.
func (n *Node) trackOtherPrimaryWhileStopped() {
	m := n.lineage.StandbySignalState
	switch {
	case !n.config.Pause:
		m = lineage.StandbySignalState{}
	case n.lease.HoldsLease() && n.server.RunsAsPrimary():
		m.Replaced = false
	case n.store.HasOtherPrimary(n.cfg.Name) && !n.server.RunsAsPrimary() && n.hasPrimaryData():
		m.Replaced = true
	}
	n.lineage.SetStandbySignalState(m)
}

// reconcileStandbySignal removes standby.signal from the last primary while the cluster is paused, so that pg_upgrade
// can run. Afterwards it creates the file again, so that a server started without the agent is read-only (hazard A17).
// It runs at the end of an HA cycle in which no task is running.
func (n *Node) reconcileStandbySignal(ctx context.Context) {
	if !n.postgres.CanSetStandbySignal() || n.guard.Err != nil || !n.store.HasRead {
		return
	}
	n.trackOtherPrimaryWhileStopped()
	if n.guard.Postmaster.Running && !n.server.RunsAsPrimary() {
		return // A starting server may be about to read the file.
	}
	// A directory of another database system is left alone. It may be the target of a running pg_upgrade.
	isManaged := n.server.Control.SystemID == n.store.Initialize.SystemID
	missing := !n.server.Control.SignalStandby && n.hasPrimaryData() && isManaged && !n.isLastPrimaryOfPausedCluster()
	if !missing && !n.mustRemoveStandbySignal() {
		return
	}
	run := n.lastPrimaryRunID()
	n.postgres.TryRunInBackground(ctx, "standby.signal", standbySignalTimeout, func(ctx context.Context) error {
		if err := n.postgres.SetStandbySignal(ctx, missing); err != nil {
			return err
		}
		m := n.lineage.StandbySignalState
		m.SignalRemovedFor = ""
		if !missing {
			m.SignalRemovedFor = run
			n.log.Info("removed standby.signal for the duration of the pause; a manual start yields a primary")
		}
		n.lineage.SetStandbySignalState(m)
		n.inbox.WakeLoop()
		return nil
	})
}

// removeStandbySignalOnExit removes standby.signal if this node has shut down the whole cluster: it was the primary, its
// server has stopped cleanly, and no other member is left to succeed it.
//
// This cannot give the cluster two primaries. The agent never takes the absence of the file as a right to be the primary:
// the next guard writes the file again when it starts, and removes it only under a lease. The file protects only against
// starts without the agent, which Config.RemoveStandbySignalOnExit rules out.
func (n *Node) removeStandbySignalOnExit(ctx context.Context) {
	hasOtherMembers := slices.ContainsFunc(n.store.Members, func(m cluster.Member) bool {
		return m.Name != n.cfg.Name && m.State != cluster.StateStopped
	})
	isShutDown := n.server.Control.State == postgres.ControlShutDown && !n.guard.Postmaster.Running
	if !n.cfg.RemoveStandbySignalOnExit || n.store.ReadErr != nil || hasOtherMembers || !isShutDown || !n.isLastPrimary() {
		return
	}
	if err := sched.RunWithTimeout(ctx, n.host, standbySignalTimeout, func(ctx context.Context) error {
		return n.postgres.SetStandbySignal(ctx, false)
	}); err != nil {
		n.log.Warn("failed to remove standby.signal; remove it before running pg_upgrade", "error", err)
		return
	}
	n.log.Info("removed standby.signal because the whole cluster is shut down; a manual start yields a primary")
}

// manuallyUpgradedMajor returns the major version of the data directory if its system identifier differs from the one in
// the initialize key, as after a manual pg_upgrade. Otherwise it returns 0. See cluster.Member.DataMajor.
func (n *Node) manuallyUpgradedMajor() int {
	if n.server.Data != postgres.DataReady || n.server.Control.SystemID == n.store.Initialize.SystemID {
		return 0
	}
	if phase := n.server.Upgrade().Phase; phase == feature.UpgradeLinking || phase == feature.UpgradeLinked {
		return 0 // pgregent itself is running this upgrade, and may still have to fail over on the old version.
	}
	return n.server.Control.CatalogMajor
}

// runsManuallyUpgradedPrimary reports whether the primary was upgraded and started manually within the epoch that
// metadata describes, and the operator has confirmed that by deleting the initialize key.
func (n *Node) runsManuallyUpgradedPrimary(metadata cluster.LeaseMetadata) bool {
	previous := metadata.Flushed.SystemID
	differs := n.server.Data == postgres.DataReady && previous != "" && previous != n.server.Control.SystemID
	return differs && n.server.RunsAsPrimary() && !n.store.Initialize.Present
}

// clearPreUpgradeWALState extends an acquisition so that it removes what the DCS holds about the WAL of the database
// system before a major upgrade.
func clearPreUpgradeWALState(step *lease.Step) error {
	for _, key := range []string{cluster.KeyHistory, cluster.KeyStatus, cluster.KeySync} {
		step.Txn.Then = append(step.Txn.Then, dcs.Delete(key))
	}
	return step.SetMetadata(nil)
}
