package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
)

// Config is what the decision may depend on beside the View: the dynamic configuration in force.
type Config struct {
	Dynamic cluster.Dynamic
}

// Timing of the decisions. The loop looks again at once when something happens; these are for when nothing does.
const (
	lineFresh  = 5 * time.Second        // an older account of the leader's WAL is asked for again
	lookSoon   = 250 * time.Millisecond // between two looks while nobody leads: each is time without a primary
	storePause = 500 * time.Millisecond // between two tries while the store is silent
)

// Decide is the whole of the decision making. What is urgent comes first: ending a primary that may not run. Then what
// is running is left to run, and then the situation decides.
func Decide(v View, c Config) Decision {
	d := holdTake(v, awaitConfirmation(v, keepLease(v, c, refuseFailover(v, c, situation(v, c)))))
	if d.Wake <= 0 {
		d.Wake = c.Dynamic.LoopWait
	}
	if soon := v.Lease.TakeIn - v.Lease.TTL/25; soon > 0 && v.Cluster.Sync.Quorum > 0 {
		d.Wake = min(d.Wake, soon) // whoever asks then hears where the WAL ends when nobody writes any more
	}
	if v.Lease.Open && !c.Dynamic.Pause {
		d.Wake = min(d.Wake, max(v.Lease.Left-v.Self.FencePause, 5*time.Millisecond))
	}
	return d
}

// holdTake waits with a take when the last ones failed: each costs the store requests, and the cluster an epoch.
func holdTake(v View, d Decision) Decision {
	i := slices.IndexFunc(d.Actions, func(a Action) bool { _, take := a.(Take); return take })
	if i < 0 || v.Lease.TakePause <= 0 {
		return d
	}
	d.Reason, d.Actions, d.Wake = ReasonWaitLease, d.Actions[:i], v.Lease.TakePause
	d.Detail = fmt.Sprintf("%s; but taking the lease has failed again and again (%s): the next try begins in %v",
		d.Detail, v.Lease.TakeFailed, round(v.Lease.TakePause))
	return d
}

func situation(v View, c Config) Decision {
	if d, ok := fenceFirst(v, c); ok {
		return d
	}
	if d, ok := stalledPromotion(v, c); ok {
		return d
	}
	if v.Task.Kind != TaskNone {
		return busy(v)
	}
	if v.Stop {
		return stop(v, c)
	}
	if v.Store.Failed || !v.Store.Known {
		return noStore(v, c)
	}
	if d, ok := foreignData(v, c); ok {
		return d
	}
	if d, ok := tidyLease(v); ok {
		return d
	}
	if d, ok := operator(v, c); ok {
		return d
	}
	if d, ok := revoke(v, c); ok {
		return d
	}
	if d, ok := stopIncomplete(v, c); ok {
		return d
	}
	switch {
	case c.Dynamic.Pause:
		return paused(v, c)
	case v.Lease.Open:
		return leader(v, c)
	case v.Cluster.Leader.Name != "" && v.Cluster.Leader.Name != v.Self.Name && !v.Lease.mayTake():
		// A dead holder's key goes with the take (rule R5): failover does not wait for the store to end its session.
		d := follower(v, c)
		if in := v.Lease.TakeIn; in > 0 {
			d.Wake = shorter(d.Wake, in)
		}
		return d
	case v.Failsafe.PromisedTo != "":
		if d, ok := promised(v, c); ok {
			return d
		}
		return noLeader(v, c)
	case !v.Cluster.Initialize.Valid() && !v.Lease.Present:
		// A lease record is proof that the cluster exists: then a missing key `initialize` makes nobody create another
		// one over it, and the next leader writes it again.
		return bootstrap(v, c)
	default:
		return noLeader(v, c)
	}
}

// fenceFirst ends what must not run: a primary whose lease is lost, another's, or about to end, and one that has none.
//
// Safety: every way in which a primary may be running without a lease that is good for longer than the fence takes
// leads here, before anything else is considered (hazards A2, A4, A6, A15, A17; invariants I1, I2, I14). The guard
// enforces the same deadline on its own; this is the orderly way.
func fenceFirst(v View, c Config) (Decision, bool) {
	if v.Task.Kind == TaskFence {
		return Decision{Reason: ReasonFencing, Detail: fmt.Sprintf("fencing for %v", round(v.Task.For)),
			Wake: 100 * time.Millisecond}, true
	}
	fence := func(reason Reason, format string, args ...any) (Decision, bool) {
		why := fmt.Sprintf(format, args...)
		d := Decision{Reason: reason, Detail: why, Actions: []Action{Fence{Why: why}}, Wake: 100 * time.Millisecond}
		if standsBy(v) { // the epoch ends, and nothing runs in it that could acknowledge a write
			d.Actions = []Action{Release{}}
		}
		return d, true
	}
	primary := v.Server.Role == RolePrimary || (v.Server.Process == ProcessRunning && v.Server.StartedAs == RolePrimary)
	pause := c.Dynamic.Pause
	switch {
	case v.Lease.Verdict == VerdictLost && (!pause || (v.Lease.Held && v.Lease.Holder != v.Self.Name)):
		return fence(ReasonLeaseLost, "the lease record is no longer this node's (holder %q): epoch %d ends",
			v.Lease.Holder, v.Lease.Epoch)
	case v.Lease.Verdict == VerdictLeaderForeign && !pause:
		return fence(ReasonLeaseLost, "the key leader is held by %q while this node holds the lease: epoch %d ends",
			v.Cluster.Leader.Name, v.Lease.Epoch)
	case v.Lease.Open && !pause && v.Lease.Left <= v.Self.FencePause:
		since := fmt.Sprintf("for %v", round(v.Lease.Renewed))
		if v.Lease.Renewed > v.Lease.LedFor { // this agent has come since, and has not renewed it at all
			since = "in time"
		}
		return fence(ReasonDeadline, "the lease was not renewed %s and %v are left, which the fence needs", since,
			round(v.Lease.Left))
	case !pause && whyPrimaryLostWAL(v) != "":
		return fence(ReasonRolledBack, "%s", whyPrimaryLostWAL(v))
	case primary && v.Self.Unfenced != "" && !pause:
		return fence(ReasonUnfit, "PostgreSQL runs as primary and must not: %s", v.Self.Unfenced)
	case primary && !v.Lease.Open && v.Task.Kind != TaskDemote &&
		(!pause || (v.Lease.Held && v.Lease.Holder != v.Self.Name)):
		return fence(ReasonNoLease, "PostgreSQL runs as primary and this node holds no lease")
	case v.Server.Process == ProcessOrphans && !v.Lease.Open && v.Task.Kind != TaskDemote && v.Task.Kind != TaskStop &&
		(v.Task.Kind != TaskRestart || v.Task.Member == "") && !pause: // a replica's restart ends them itself
		return fence(ReasonOrphans, "processes of a postmaster that is gone are left, and could still acknowledge a write")
	}
	return Decision{}, false
}

// busy leaves a running task alone, and goes on renewing.
func busy(v View) Decision {
	d := refuseBusy(v, Decision{Reason: ReasonBusy, Detail: fmt.Sprintf("%s is running", taskName(v.Task))})
	if v.Stop && (v.Task.Kind == TaskClone || v.Task.Kind == TaskInitdb || v.Task.Kind == TaskMeasure ||
		v.Task.Kind == TaskRewind) {
		d.Actions = append(d.Actions, Cancel{Why: "this node is stopping"})
	}
	if v.Task.Kind == TaskStartReplica && v.Server.Starting && (v.Stop || waitsForAnother(v)) {
		// It may take hours to recover, or wait for WAL that only the new leader has. The server goes on until the next
		// decision.
		d.Actions = append(d.Actions, Cancel{Why: "PostgreSQL is still recovering"})
	}
	if v.Stop && v.Task.Kind == TaskStartPrimary && !v.Lease.Open && (v.Store.Failed || !v.Lease.Unreleased) {
		// The epoch is closed, so the guard starts nothing any more. What is left of the task is to tell the store that
		// a bootstrap failed, and that is done, or cannot be done now. While it can be, the task goes on: a mere
		// release would leave the key initialize to a cluster that nobody has.
		d.Actions = append(d.Actions, Cancel{Why: "this node is stopping, and its epoch is closed"})
	}
	if v.Store.Failed {
		d.Wake = storePause
	}
	if name := v.Cluster.Leader.Name; v.Task.Kind == TaskStop && name != "" && name != v.Self.Name && !v.Store.Failed &&
		v.Server.Answers && v.Server.Role == RoleReplica {
		d = detach(v, d, name) // a stop may take long, and its old upstream may come back with other WAL meanwhile
	}
	return d
}

// waitsForAnother reports whether the server that is being started gets its WAL from a member that it is not to follow
// any more.
func waitsForAnother(v View) bool {
	name := v.Cluster.Leader.Name
	return name != "" && name != v.Self.Name && v.Task.Member != name && v.Task.Member != upstream(v, name)
}

func taskName(t Task) string {
	if t.Member == "" {
		return string(t.Kind)
	}
	return fmt.Sprintf("%s (%s)", t.Kind, t.Member)
}

func shorter(a, b time.Duration) time.Duration {
	if a <= 0 {
		return b
	}
	return min(a, b)
}

// foreignData refuses to do anything with a data directory of another cluster (hazard D1): nothing is started, joined,
// or deleted. In pause it is left as it is until the pause ends (reference section 5.18): whoever exchanges a data
// directory does so in pause. A lease that is held while nothing runs is given back all the same.
func foreignData(v View, c Config) (Decision, bool) {
	id := v.Cluster.Initialize
	if !id.Valid() || v.Server.SystemID == "" || v.Server.SystemID == id.SystemID {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonForeignData, Detail: fmt.Sprintf(
		"the data directory has the system identifier %s, the cluster has %s: this node does not join; move the directory away, or correct the scope",
		v.Server.SystemID, id.SystemID)}
	switch {
	case c.Dynamic.Pause && v.Server.Process != ProcessNone:
		d.Detail = "in pause: " + d.Detail
	case v.Lease.Open && v.Server.Process != ProcessNone:
		d.Actions = []Action{Fence{Why: "the data directory belongs to another cluster"}}
	case v.Lease.Open || v.Lease.Unreleased:
		d.Actions = []Action{Release{}}
	case v.Server.Process == ProcessRunning && v.Server.StartedAs == RoleReplica:
		d.Actions = []Action{Stop{}}
	}
	return d, true
}

// tidyLease gives back what this node holds by accident (rules R8, R9): a record under a closed epoch, and a key on our
// session that our record does not cover.
func tidyLease(v View) (Decision, bool) {
	switch {
	case v.Lease.Unreleased && v.Server.Role != RolePrimary && v.Server.Process != ProcessUnknown &&
		v.Server.Process != ProcessOrphans &&
		(v.Server.Process != ProcessRunning || v.Server.StartedAs != RolePrimary):
		if d, ok := measureOverwritten(v); ok {
			return d, true
		}
		if followsNow(v) {
			return Decision{Reason: ReasonTaking, Wake: lookSoon, Actions: []Action{Take{}},
				Detail: "PostgreSQL is shut down to follow another cluster: this node takes the lease again, and leads on"}, true
		}
		r, detail := handBack(v), "the epoch is closed and nothing of it runs: the lease goes back"
		if r.Target != "" {
			detail = fmt.Sprintf("PostgreSQL is shut down: the lease goes to %s", r.Target)
		}
		d := Decision{Reason: ReasonReleasing, Detail: detail, Actions: []Action{r}, Wake: lookSoon}
		if stopFailed(v) {
			goOnInPlace(v, &d)
		}
		return d, true
	// a Patroni member takes it at once
	case v.Lease.Orphan && v.Server.Process != ProcessUnknown && v.Server.Process != ProcessOrphans:
		return Decision{Reason: ReasonOrphanKey,
			Detail:  "the key leader is bound to this node's session, but the lease is not this node's",
			Actions: []Action{DropOrphan{}}, Wake: lookSoon}, true
	}
	return Decision{}, false
}

// stopFailed reports whether a demotion has just ended the server the hard way, and that this node could go on: its WAL
// may hold acknowledged commits that no replica has received, so it is the one to lead.
func stopFailed(v View) bool {
	return v.Last.Kind == TaskDemote && v.Last.Failed != "" && v.Last.Ago < 30*time.Second &&
		v.Server.Data == DataReady && v.Server.WasPrimary && !v.Stop && v.Self.Unfit == "" && v.Self.Yields == ""
}

// goOnInPlace takes the lease anew for this node itself: the closed epoch stays closed (rule R8), and the record is
// still held under this node's own guard (rule R4c), so that nobody else can come in between. The request goes with it,
// and whoever made it hears why.
func goOnInPlace(v View, d *Decision) {
	why := "the demotion failed: " + v.Last.Failed
	t := Take{}
	if f := v.Cluster.Failover; f.Err == nil && f.Requested() && requestDue(v) {
		t.ClearFailover, t.Why = true, why
	}
	d.Reason, d.Detail, d.Actions = ReasonTaking,
		why+"; this node takes the lease again, and starts PostgreSQL in place", []Action{t}
}

func orAnyone(name string) string {
	if name == "" {
		return "whoever is best"
	}
	return name
}

func round(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }
