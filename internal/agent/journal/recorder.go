package journal

import (
	"cmp"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/core/lease"
	"github.com/pgregent/pgregent/internal/core/planned"
	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
	"github.com/pgregent/pgregent/postgres/wal"
)

// recorder derives events from the view and decision of each HA cycle. It performs no I/O and affects no decision.
type recorder struct {
	memberName string
	recorderState
	failoverObstacles
	cycleEvents []events.Event

	patroniLeader      events.PreviousLeader // the last leader, if it ran Patroni
	acquisitionEvent   *events.Event         // why the current lease was acquired
	takeoverCause      string                // what had become of the previous leader then
	leaderWALEnd       wal.LSN               // how far its WAL was known to reach beyond this node's then; 0 if it was not
	isPromotionDecided bool                  // a promotion has been decided since
	stopCause          *events.Event         // why the local server is about to be stopped
	lastFollowsEvent   events.Event          // the last Follows event
	pendingTransitions []writeTransition     // changes of writability that are not recorded yet
	finalWALEnd        wal.Position          // where the WAL of this former primary ended; zero unless this agent has seen it
	commitsWait        bool                  // it has been recorded that commits wait for a standby
	noLeaderRecorded   bool                  // the absence of a leader has been recorded
	followsRemote      bool                  // it has been recorded that the cluster is a standby cluster
	lastReason         policy.Reason         // reason of the last decision
	lastRestore        cluster.Restore       // the record of a restore in place as last seen
	decisionCount      int                   // decisions recorded since the last steady state
}

// recorderState is the part of the recorder's state that survives a restart.
type recorderState struct {
	WritableEpoch uint64 `json:"writable_epoch,omitempty"` // the epoch in which this node accepts writes, or 0
	WasLeader     bool   `json:"was_leader,omitempty"`     // this node was the leader and has not followed another since
	// Divergence describes the WAL that this node has discarded since it last followed a leader. It is nil if there is none.
	Divergence *events.Divergence `json:"divergence,omitempty"`
	// WritableWALEnd is the end of the WAL when this node was last seen accepting writes.
	WritableWALEnd wal.Position `json:"writable_wal_end,omitzero"`
	// LastWritableAt is when this node was last seen accepting writes.
	LastWritableAt time.Time `json:"last_writable_at,omitzero"`
}

// CycleSnapshot is what the recorder receives from one HA cycle.
type CycleSnapshot struct {
	policy.View
	policy.Config
	Decision    policy.Decision
	LeaseRecord lease.Record // the lease record as last read; zero if there is none
	ExitReason  string       // why PostgreSQL exited, according to its log
	// DCSUnreachable differs from Store.Failed, which is also set while the agent omits its reads.
	DCSUnreachable bool
	// CommitsWait reports whether the local primary lacks the synchronous standbys that its commits need.
	CommitsWait bool
	// UnreadySlots names the logical slots whose consumers would miss changes if this node were promoted now.
	UnreadySlots []string
	// Subscriptions names the enabled subscriptions that do not wait for standbys.
	Subscriptions []string

	wallTime time.Time // set by Log.RecordCycle
}

// wasFenceDue reports whether the guard had to fence the open epoch by the given time. The view can show an open epoch
// after a fence, because a cycle reads the guard's state before it waits for the DCS.
func (m CycleSnapshot) wasFenceDue(at time.Duration) bool {
	deadline := m.Now + m.Lease.Remaining
	return !m.Dynamic.Pause && at >= deadline-m.Self.FenceHeadStart
}

// maxTimelineWait limits how long the start of a primary stays unrecorded. A hung postmaster allows no observation, but its
// sessions continue.
const maxTimelineWait = 2 * time.Second

// eventsForCycle returns the events of one HA cycle.
func (r *recorder) eventsForCycle(m CycleSnapshot) []events.Event {
	r.cycleEvents = nil
	r.recordFailoverObstacles(m)
	isPrimary := m.Server.Role == policy.RolePrimary
	for len(r.pendingTransitions) > 0 {
		c := r.pendingTransitions[0]
		if c.acceptsWrites && len(r.pendingTransitions) == 1 && !isPrimary && m.Now-c.noticedAt < maxTimelineWait {
			break // Wait for the next observation, which shows the timeline.
		}
		r.pendingTransitions = r.pendingTransitions[1:]
		if c.acceptsWrites {
			r.recordWritesStarted(m, c)
		} else {
			r.recordWritesStopped(m, c)
		}
	}
	switch end := m.Server.Branch.End; {
	case r.WritableEpoch != 0 && isPrimary:
		r.WritableWALEnd = end
		r.recordPrimaryState(m)
	case r.WritableEpoch != 0 || m.Server.Role != policy.RoleUnknown:
	case end.Timeline == r.WritableWALEnd.Timeline && end.LSN > r.finalWALEnd.LSN:
		r.finalWALEnd = end
	}
	r.recordRestoreOutcome(m)
	followsRemote := m.Dynamic.StandbyCluster && r.WritableEpoch == 0
	if followsRemote && !r.followsRemote {
		r.emit(events.Event{At: m.wallTime, Kind: eventlog.StandbyCluster})
	}
	r.followsRemote = followsRemote
	if followsRemote && r.acquisitionEvent != nil {
		// A standby leader adopts the remote cluster's history, so it may discard the WAL that it had when it acquired the lease.
		r.acquisitionEvent.Last.Complete, r.acquisitionEvent.Last.Lossless, r.leaderWALEnd = false, false, 0
	}
	r.rememberPatroniLeader(m)
	if isSteadyState(m.Decision.Reason) {
		// Any planned stop has not happened, because the member is in a steady state.
		r.decisionCount, r.stopCause = 0, nil
	}
	for _, a := range m.Decision.Actions {
		r.rememberActionDetails(m, a)
	}
	if !m.Dynamic.StandbyCluster && !m.Lease.Open {
		r.recordObservedLeaderChange(m)
	}
	r.recordDecision(m)
	return r.cycleEvents
}

func (r *recorder) emit(e events.Event) {
	e.Member = r.memberName
	if len(e.Detail) > maxDetailBytes {
		e.Detail = e.Detail[:maxDetailBytes] + "..."
	}
	r.cycleEvents = append(r.cycleEvents, e)
}

const (
	maxDetailBytes       = 400 // limit of an event's Detail
	maxRecordedDecisions = 8   // limit between two steady states
)

// recordWritesStarted records that this node has started to accept writes.
func (r *recorder) recordWritesStarted(m CycleSnapshot, c writeTransition) {
	if !m.Lease.Open { // The server is being fenced.
		return
	}
	e := events.Event{Reason: string(policy.ReasonRestarting), Detail: "PostgreSQL was restarted in place"}
	switch {
	case c.since.IsZero():
		e = events.Event{Detail: "PostgreSQL was already accepting writes when the agent started"}
		if r.WritableEpoch != 0 {
			e.Kind = eventlog.ContinuedPrimary
		}
	case r.acquisitionEvent != nil && r.acquisitionEvent.Epoch < m.Lease.Epoch:
		e = *r.acquisitionEvent
	}
	e.Kind, e.Epoch = cmp.Or(e.Kind, events.BecamePrimary), m.Lease.Epoch
	e.Since, e.At = c.since, c.at
	if m.Server.Role == policy.RolePrimary && len(r.pendingTransitions) == 0 {
		e.Timeline, e.CommitsWait = m.Server.Branch.End.Timeline, m.CommitsWait
	}
	if e.Last != nil {
		// WAL can arrive after the acquisition of the lease, so only the timeline history shows what the promotion left out.
		last := e.Last
		if r.isPromotionDecided && e.Timeline != 0 {
			last.From = m.Server.Branch.History.BranchPoint(e.Timeline)
		}
		if last.From.LSN != 0 && last.From.LSN < r.leaderWALEnd {
			last.MissingBytes = int64(r.leaderWALEnd - last.From.LSN)
		}
	}
	r.WritableEpoch, r.WasLeader, r.commitsWait = m.Lease.Epoch, true, e.CommitsWait
	r.noLeaderRecorded, r.stopCause, r.acquisitionEvent = false, nil, nil
	r.Divergence, r.finalWALEnd = nil, wal.Position{}
	r.emit(e)
}

// recordPrimaryState records a running primary's new epoch, and when its commits begin and cease to wait for a standby.
func (r *recorder) recordPrimaryState(m CycleSnapshot) {
	if m.Lease.Open && r.WritableEpoch != m.Lease.Epoch {
		r.WritableEpoch = m.Lease.Epoch
		r.emit(events.Event{At: m.wallTime, Kind: eventlog.ContinuedPrimary, Epoch: r.WritableEpoch,
			Detail: "this node reacquired the lease while PostgreSQL kept running"})
	}
	switch {
	case m.CommitsWait && !r.commitsWait:
		r.emit(events.Event{At: m.wallTime, Kind: eventlog.CommitsBlocked, Epoch: r.WritableEpoch})
	case !m.CommitsWait && r.commitsWait && m.Dynamic.SynchronousMode != "": // Without the mode, the agent does not examine the standbys.
		r.emit(events.Event{At: m.wallTime, Kind: eventlog.CommitsResumed, Epoch: r.WritableEpoch})
	}
	r.commitsWait = m.CommitsWait
}

// recordWritesStopped records that this node has stopped accepting writes, and why.
func (r *recorder) recordWritesStopped(m CycleSnapshot, c writeTransition) {
	if r.WritableEpoch == 0 {
		return
	}
	e := events.Event{Reason: eventlog.ReasonCrashed, Detail: "PostgreSQL exited unexpectedly"}
	switch {
	case c.since.IsZero(): // Only an earlier agent has seen the server accept writes.
		c.since = r.LastWritableAt
		e = events.Event{Reason: eventlog.ReasonLost, Detail: "PostgreSQL stopped while the agent was down, for an unknown reason"}
	case r.stopCause != nil && c.stopWasRequested:
		e = *r.stopCause
	case !m.Lease.Open || m.wasFenceDue(c.noticedAt):
		e = events.Event{Reason: string(policy.ReasonDeadline),
			Detail: "the guard fenced PostgreSQL because the lease was not renewed in time or the agent was down"}
	case m.ExitReason != "":
		e.Detail += ": " + m.ExitReason
	case c.exitedCleanly && !c.stopWasRequested:
		e = events.Event{Reason: eventlog.ReasonShutDown, Detail: "PostgreSQL was stopped or restarted outside pgregent, for example with pg_ctl"}
	}
	if e.Reason == string(policy.ReasonDeadline) && m.DCSUnreachable {
		e.Reason, e.Detail = string(policy.ReasonDCSUnreachable), "this node could not reach the DCS to renew its lease, so PostgreSQL was fenced"
	}
	e.Kind, e.Epoch = events.StoppedWrites, r.WritableEpoch
	e.Since, e.At = c.since, c.at
	r.WritableEpoch, r.stopCause = 0, nil
	r.emit(e)
}

// rememberActionDetails remembers the details of an action that later events need.
func (r *recorder) rememberActionDetails(m CycleSnapshot, a policy.Action) {
	order := &events.Event{Reason: string(m.Decision.Reason), Detail: m.Decision.Detail}
	switch a := a.(type) {
	case policy.Acquire:
		r.rememberAcquisition(m)
	case policy.Promote:
		if r.acquisitionEvent != nil {
			last := r.acquisitionEvent.Last
			r.isPromotionDecided = true
			if last.Member != r.memberName {
				// A leader that is promoted again has its own slots, not copies that could be unready.
				last.UnreadySlots = m.UnreadySlots
				last.Subscriptions = m.Subscriptions
			}
		}
	case policy.Demote:
		order.Other, order.Planned = a.Target, policy.IsPlannedStop(m.View, m.Decision, a)
		r.stopCause = order
	case policy.Fence, policy.Restart:
		r.stopCause = order
	case planned.EndBranch: // The decision is that of a healthy leader, so it does not name the restore.
		r.stopCause = &events.Event{Reason: eventlog.ReasonRestoring,
			Detail: "PostgreSQL was stopped for a restore in place to " + m.Cluster.Restore.Target}
	}
}

// recordDecision records the first maxRecordedDecisions decisions between two steady states.
func (r *recorder) recordDecision(m CycleSnapshot) {
	d := m.Decision
	switch {
	case isSteadyState(d.Reason), d.Reason == r.lastReason, d.Reason == policy.ReasonBusy, r.decisionCount == maxRecordedDecisions:
	default:
		r.decisionCount++
		r.emit(events.Event{At: m.wallTime, Kind: eventlog.Decided, Reason: string(d.Reason), Detail: d.Detail, Epoch: m.Lease.Epoch})
	}
	r.lastReason = d.Reason
}
