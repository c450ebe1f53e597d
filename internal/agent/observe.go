package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/postgres/wal"
)

// observe builds the view for the policy. It reads the DCS and uses the latest results of all other observers.
func (n *Node) observe(ctx context.Context) policy.View {
	asked := n.host.Now()
	n.server.RequestRefresh()
	n.readGuard(ctx) // First, so that a dead guard is replaced without waiting for the DCS.
	if snap, sent, ok := n.store.Refresh(ctx, n.lease.CallTimeout(), n.config.LoopWait*3/2); ok {
		n.applySnapshot(snap, sent)
	}
	n.server.TrackStall()
	after := uint64(0)
	if n.tasks.Current != nil && n.tasks.Current.finishedRunning {
		after = n.tasks.Current.observations
	}
	if t := n.tasks.settle(n.server.Refresh(ctx, asked, after)); t != nil && t.kind == policy.TaskClone &&
		t.failed == nil {
		n.requests.reinitialize(nil)
	}
	n.failsafe.UpdateVoter()
	if n.store.Seen {
		n.config.SetSlotSettings(n.slots.Settings())
	}
	if n.guard.AdoptForeign(ctx, n.server.Status) {
		n.readGuard(ctx)
	}
	_, isLeader := n.lease.Open()
	n.server.TrackDowntime(isLeader, n.guard.Postmaster.Running)
	n.server.TrackUpstreamLoss()
	n.tasks.recordOutage()
	n.tasks.reportDataProblems()
	n.reportAbandonedBootstrap()
	n.tasks.trackPromotion()
	n.trackHungRestore()
	// PostgreSQL is running again after an operator's request.
	if n.guard.Postmaster.Running && n.server.Responding && n.tasks.Current == nil && n.requests.Reinit == nil {
		n.requests.serverResponding()
		n.lineage.ClearRestartDue()
	}
	metadata, _ := n.lease.Metadata()
	if n.lease.MissingStamp() != "" { // The DCS was restored. As during an outage, the last record that was read counts.
		metadata, _ = cluster.ParseLeaseMetadata([]byte(n.store.Tracker.Metadata))
	}
	n.lineage.Learn(isLeader, metadata, n.peers.IncludesPromotion(metadata.Promotion))
	n.rollback.Observe()
	n.lease.CheckSavedList(n.server.Control.SystemID, n.lineage.RestoreView().Present)
	return n.view()
}

// readGuard refreshes the guard's state. A new guard gives this node a new lease identity.
func (n *Node) readGuard(ctx context.Context) {
	other := n.guard.Refresh(ctx, n.onGuard)
	if n.guard.Err != nil {
		return
	}
	if other {
		if !n.guard.Postmaster.Running {
			n.publisher.released(n.lease.Epoch()) // The old guard's server has died with it.
		}
		n.lease.Reset()
		n.lease.Observe(n.store.Snap, n.host.Now())
		n.lease.SetFailsafe(n.config.FailsafeMode, n.host.Now())
	}
	if epoch, open := n.lease.Open(); open && (!n.guard.Open || n.guard.Epoch != epoch) {
		// The guard closed the epoch by itself, because the deadline passed or no agent was connected.
		n.closeEpoch()
		if t := n.tasks.Current; t != nil && (t.kind == policy.TaskDemote || t.kind == policy.TaskFence) {
			return // The task requested this.
		}
		n.log.Warn("guard fenced PostgreSQL because the lease was not renewed in time or the agent was down", "epoch", epoch)
		n.publisher.released(epoch)
	}
}

// onGuard handles an event from the guard.
func (n *Node) onGuard(e fence.Event) {
	switch e.Kind {
	case fence.EventExit:
		n.lineage.SetWALEnd(wal.Position{})
		n.tasks.exited(e)
	case fence.EventClockJump:
		n.log.Warn("system clock jumped forward; guard shortened the lease deadline", "jump", e.By)
	case fence.EventGuardLost:
		n.guard.MarkLost()
	}
}

// applySnapshot updates all components from a DCS snapshot. sent is when the request that returned it was sent.
func (n *Node) applySnapshot(snap dcs.Snapshot, sent time.Duration) {
	if n.store.Update(snap, sent) {
		n.peers.Forget()
	}
	n.lease.Update(snap, sent, n.failsafe.Voter().Saved().State().Known, n.lineage.Promotions)
	me, _ := n.store.Member(n.cfg.Name)
	n.publisher.detectDuplicate(me, n.lease.SessionID())
	if was := n.config.Remote; n.config.ApplyStored() {
		if now := n.config.Remote; now.Host != was.Host || now.Port != was.Port {
			n.config.SetFallbackHost("")
			n.peers.ResetProbe()
		}
		n.lease.SetConfiguredTTL(n.config.TTL)
		n.scripts.configureScripts()
	}
	confirmed := n.lease.Confirm(snap)
	n.server.CheckLineageAfterStall(sent, n.store.Tracker.WalMayBeReplaced(n.lease.Stored()))
	if n.store.Tracker.RepairedSince(snap) {
		n.publisher.forgetKeys() // The restore has reverted what this member had published.
	}
	n.store.Tracker.Observe(snap, &n.store.Cluster, n.lease.Stored(), confirmed)
	n.failsafe.Observe()
}
