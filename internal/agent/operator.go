package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/internal/wire/guardconn"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Messages that Patroni's clients expect. Package policy has the others.
const (
	msgAlreadyInProgress       = " already in progress"
	msgRestartAlreadyScheduled = "Another restart is already scheduled"
	msgStillStarting           = "postgres is still starting"
	msgRestartFailed           = "restart failed"
)

// Detach makes Run return as soon as no task is running, leaving the guard, PostgreSQL and the lease untouched. Use it
// to upgrade the agent: a new agent that starts before the lease's deadline continues without interruption (rule R11).
func (n *Node) Detach() {
	n.inbox.PostExternal(func() { n.detaching = true })
}

// ReadSnapshot implements ops.Cluster.
func (n *Node) ReadSnapshot(ctx context.Context) (dcs.Snapshot, error) {
	return sched.Do(n.host, func() (dcs.Snapshot, error) { return n.store.Read(ctx) })
}

// Commit implements ops.Cluster. It wakes the loop, which may have to act on the change.
func (n *Node) Commit(ctx context.Context, txn dcs.Txn) (err error) {
	n.host.Do(func() {
		_, err = n.store.Commit(ctx, txn)
		n.inbox.WakeLoop()
	})
	return err
}

// Restart restarts PostgreSQL and waits until it is running again or ctx is done. A refused or failed restart returns a
// *api.Refusal with Patroni's message. Canceling ctx does not cancel an accepted restart. A primary keeps its epoch,
// lease and timeline; see policy.Restart.
func (n *Node) Restart(ctx context.Context, r api.RestartRequest) (err error) {
	n.host.Do(func() { err = n.requests.awaitRestart(ctx, r) })
	return err
}

// ScheduleRestart schedules a restart for r.At and publishes it in the member key as scheduled_restart. Only one
// restart can be scheduled. As in Patroni, it is lost when the agent exits.
func (n *Node) ScheduleRestart(r api.RestartRequest) error {
	return n.inbox.SubmitRequest(func() error {
		if n.requests.ScheduledRestart != nil {
			return &api.Refusal{Text: msgRestartAlreadyScheduled, Conflict: true}
		}
		n.requests.setScheduledRestart(&r)
		n.log.Info("restart scheduled", "at", r.At)
		return nil
	})
}

// CancelRestart cancels the scheduled restart and one that is being prepared, and reports whether there was either.
func (n *Node) CancelRestart() (existed bool) {
	_ = n.inbox.RunInLoopExternal(func() error {
		wasScheduled := n.requests.setScheduledRestart(nil)
		existed = n.preparer.abortIfPreparing(policy.RequestRestart) || wasScheduled
		return nil
	})
	return existed
}

// CancelSwitchover cancels the switchover that this node is preparing, and reports whether there was one. The loop then
// refuses the request. Once the demotion has begun, it is too late.
func (n *Node) CancelSwitchover() (existed bool) {
	_ = n.inbox.RunInLoopExternal(func() error { existed = n.preparer.abortIfPreparing(policy.RequestSwitchover); return nil })
	return existed
}

// Reinitialize clones this replica again from another member, once the leader is reachable, and preserves the old data
// directory. It returns as soon as the request is accepted. It first checks that cloning is possible, and otherwise
// returns a *api.Refusal without stopping the replica.
func (n *Node) Reinitialize(r api.ReinitializeRequest) error {
	var from postgres.Source
	err := n.inbox.RunInLoopExternal(func() (err error) {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		if from, err = n.config.CloneSource(n.store.Leader.Name, r.FromLeader); err != nil {
			return &api.Refusal{Text: err.Error()}
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.host.Do(func() {
		err = sched.RunWithTimeout(context.Background(), n.host, checkCloneTimeout, func(ctx context.Context) error {
			return n.postgres.CheckClone(ctx, from)
		})
	})
	if err != nil {
		return &api.Refusal{Text: "can not reinitialize (nothing was changed): " + err.Error()}
	}
	return n.inbox.SubmitRequest(func() error {
		if err := n.checkReinitialize(r); err != nil {
			return err
		}
		n.log.Info("reinitialization requested", "force", r.Force, "from_leader", r.FromLeader)
		n.requests.setPendingReinit(&r)
		return nil
	})
}

// checkCloneTimeout limits the preflight check of a clone.
const checkCloneTimeout = 10 * time.Second

// checkReinitialize returns a *api.Refusal if the member cannot be reinitialized now.
func (n *Node) checkReinitialize(r api.ReinitializeRequest) error {
	_, open := n.lease.LatestEpoch()
	if err := ops.CheckReinitializeRole(n.store.Cluster, n.cfg.Name, open); err != nil {
		return err
	}
	blocked := planned.WhyOperationBlocked(n.store.Cluster, planned.OpMemberRestart, n.host.Date())
	switch {
	case n.stopping:
		return &api.Refusal{Text: "can not reinitialize: the agent is stopping"}
	case n.store.ReadErr != nil:
		return &api.Refusal{Text: "can not reinitialize without reading the DCS: " + component.OneLine(n.store.ReadErr.Error())}
	case blocked != "":
		return &api.Refusal{Text: "can not reinitialize: " + blocked}
	case n.lineage.Superseded && n.server.Data == postgres.DataReady:
		return &api.Refusal{Text: "can not reinitialize a member of the old version; `pgregent upgrade --cleanup` clones it"}
	case n.Report().HasForeignData:
		return &api.Refusal{Text: "can not reinitialize: " + n.Report().Detail}
	case n.requests.PendingReinit != nil && !r.Force:
		return &api.Refusal{Text: string(policy.RequestReinit) + msgAlreadyInProgress, Err: api.ErrBusy}
	case n.tasks.Current != nil && !r.Force:
		return &api.Refusal{Text: n.currentTaskName() + msgAlreadyInProgress, Err: api.ErrBusy}
	}
	return nil
}

// CancelReinitialize cancels a running or pending reinitialization and reports whether there was one. The member then
// starts normally with its previous data, or clones automatically if it has none.
func (n *Node) CancelReinitialize() (existed bool) {
	_ = n.inbox.RunInLoopExternal(func() error {
		if existed = n.requests.PendingReinit != nil; !existed {
			return nil
		}
		n.requests.setPendingReinit(nil)
		n.log.Info("reinitialization canceled")
		if n.tasks.Current != nil && n.tasks.Current.kind == policy.TaskClone {
			n.tasks.Current.cancel()
		}
		return nil
	})
	return existed
}

// CheckConfigSupported implements rest.AdminActions.
func (n *Node) CheckConfigSupported(before, after map[string]any) error {
	var why string
	n.host.Do(func() { why = n.config.WhyChangeUnsupported(before, after) })
	if why != "" {
		return &api.Refusal{Text: why, Err: ops.ErrUnsupportedSetting}
	}
	return nil
}

// Reload rereads the local settings with Config.OnReload and waits until the loop has applied them or ctx is done. The
// returned messages describe the changes that are not in effect yet. After an error, all previous settings stay in
// effect, and the node reports a problem until a reload succeeds.
func (n *Node) Reload(ctx context.Context) ([]string, error) {
	if n.cfg.OnReload == nil {
		return nil, nil
	}
	return sched.Do(n.host, func() ([]string, error) { return n.config.Reload(ctx, n.postgres.MarkSettingsDue) })
}

// PollMembers fetches the status of the members concurrently, with a timeout of under a second. The results are in the
// order of members.
func (n *Node) PollMembers(ctx context.Context, members []cluster.Member) (got []api.PollResult) {
	n.host.Do(func() { got = n.peers.Poll(ctx, members) })
	return got
}

// CheckName returns an error that wraps ErrNameTaken if a running member already uses this node's name. It waits until
// the DCS responds or ctx is done. It skips the check if PostgreSQL is already running here, because a primary needs
// its agent before the lease expires.
//
// Run makes the same check but does not wait for the DCS. Call CheckName before Run if a delayed start is acceptable.
func (n *Node) CheckName(ctx context.Context) (err error) {
	n.host.Do(func() {
		var given guardconn.Client
		if n.cfg.Guard != nil {
			given = guardAdapter{n.cfg.Guard, n.host}
		}
		if !n.guard.TriggerOrphanCleanup(ctx, given) {
			err = n.peers.CheckNameWaitingForDCS(ctx, n.report.reportWaitingForDCS)
		}
	})
	return err
}

// Grant handles a leader's request for a failsafe grant: this member's commitment not to let another member acquire the
// lease for a limited time (rule R12). It does not wait for the loop.
func (n *Node) Grant(q lease.GrantRequest) lease.VoterResponse {
	return n.failsafe.HandleGrantRequest(q)
}

// Vote handles a candidate's request for the vote that it needs in failsafe mode to replace a leader whose lease has
// expired (rule R13). It does not wait for the loop.
func (n *Node) Vote(q lease.VoteRequest) lease.VoterResponse { return n.failsafe.HandleVoteRequest(q) }

// Promise handles a leader's request for a promise not to replace it for the duration d (rule R18). It does not wait for the loop.
func (n *Node) Promise(stamp lease.Stamp, d time.Duration) bool {
	// A record that was written back may be that of a holder which this member has replaced, unless it still streams.
	if r := n.Report(); r.Lease.IsRestored() && !r.Server.Streaming {
		return false
	}
	return n.failsafe.Voter().Promise(stamp, d)
}

// AcceptPatroniFailsafe handles a Patroni leader's failsafe request. It does not wait for the loop.
func (n *Node) AcceptPatroniFailsafe(leader string) (wal.LSN, error) {
	return n.failsafe.HandlePatroniRequest(leader)
}

// Events returns this node's events since the given time, oldest first. The zero time selects all events. If newest is
// positive, only that many of the latest are returned. About a megabyte of events is kept in the state directory.
func (n *Node) Events(since time.Time, newest int) eventlog.Lines {
	return n.eventLog.EventsSince(since, newest)
}

// Overview returns the result of Check and the latest events. It reads the DCS and polls the members at most
// once per second, however many callers there are. The result may be retained but must not be modified.
func (n *Node) Overview(ctx context.Context) (api.Overview, error) {
	return sched.Do(n.host, func() (api.Overview, error) { return n.overviewCache.get(ctx) })
}
