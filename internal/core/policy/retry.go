package policy

import (
	"fmt"
	"slices"
	"time"
)

// Retries records the recent failures of retryable tasks, and determines the backoff before the next attempt. It is
// immutable: methods that record an event return a new value.
type Retries []FailedAttempt

// FailedAttempt is the most recent failure of one kind of task.
type FailedAttempt struct {
	Kind      TaskKind
	Failed    string
	Permanent bool          // see Outcome.Permanent
	Damaged   bool          // see Outcome.Damaged
	Failures  int           // number of consecutive failures
	At        time.Duration // time of the last failure, on the node's clock
	// SucceededAt is when the server responded after a start, or 0 if it has not since the failure. The failure count
	// continues if the server exits soon afterwards. For a clone, it is when the last one completed.
	SucceededAt time.Duration
}

// minUptime is how long a server must run before its start counts as successful.
const minUptime = 10 * time.Second

// retryKind returns the kind under which a task's failures are counted. A server that does not start as a primary does
// not start as a replica either.
func retryKind(kind TaskKind, isPermanent bool) TaskKind {
	restartCannotStart := kind == TaskRestart && isPermanent
	if kind == TaskStartPrimary || restartCannotStart {
		return TaskStartReplica
	}
	return kind
}

// LastAttempt returns the latest failure of a kind of task, or the zero value.
func (t Retries) LastAttempt(kind TaskKind) FailedAttempt {
	i := slices.IndexFunc(t, func(e FailedAttempt) bool { return e.Kind == retryKind(kind, false) })
	if i < 0 {
		return FailedAttempt{}
	}
	return t[i]
}

func (t Retries) withAttempt(e FailedAttempt) Retries {
	out := slices.DeleteFunc(slices.Clone(t), func(old FailedAttempt) bool { return old.Kind == e.Kind })
	if e.Failed == "" && e.SucceededAt == 0 {
		return out
	}
	return append(out, e)
}

// WithTaskOutcome records the outcome of a task.
func (t Retries) WithTaskOutcome(o Outcome, at time.Duration) Retries {
	e := t.LastAttempt(retryKind(o.Kind, o.Permanent))
	e.Kind = retryKind(o.Kind, o.Permanent)
	switch {
	case o.Failed != "":
		return t.withFailure(e, o, at)
	case e.Kind == TaskStartReplica:
		e.SucceededAt = at
		return t.withAttempt(e)
	case e.Kind == TaskStop:
		// A stopped server is disconnected from the leader, so the backoff of a failed disconnection would only delay an
		// election.
		t = t.withAttempt(FailedAttempt{Kind: TaskDisconnect})
	case e.Kind == TaskClone: // Earlier start failures do not apply to the new data.
		return t.withAttempt(FailedAttempt{Kind: TaskStartReplica}).withAttempt(FailedAttempt{Kind: TaskClone, SucceededAt: at})
	}
	return t.withAttempt(FailedAttempt{Kind: e.Kind})
}

// WithServerCrash records that the server exited unexpectedly. Shortly after a start, that counts as a failed start.
func (t Retries) WithServerCrash(why string, at time.Duration) Retries {
	e := t.LastAttempt(TaskStartReplica)
	if e.SucceededAt == 0 || at-e.SucceededAt >= minUptime {
		return t
	}
	return t.withFailure(e, Outcome{Failed: "PostgreSQL exited right after starting: " + why}, at)
}

// WithServerResponse records that the server responds. Its start may already have been counted as failed because it timed
// out.
func (t Retries) WithServerResponse(at time.Duration) Retries {
	e := t.LastAttempt(TaskStartReplica)
	if !e.isFailing() {
		return t
	}
	e.SucceededAt = at
	return t.withAttempt(e)
}

func (t Retries) withFailure(e FailedAttempt, o Outcome, at time.Duration) Retries {
	if e.SucceededAt != 0 && at-e.SucceededAt >= minUptime {
		e.Failures = 0 // The server ran long enough in between.
	}
	return t.withAttempt(FailedAttempt{Kind: e.Kind, Failed: o.Failed, Permanent: o.Permanent, Damaged: o.Damaged,
		Failures: e.Failures + 1, At: at})
}

// maxBackoff caps the retry delay, and so the time until a node notices that a problem is fixed.
const maxBackoff = 30 * time.Second

// Backoff returns the delay after the given number of consecutive failures.
func Backoff(times int) time.Duration {
	return min(time.Duration(times*times)*500*time.Millisecond, maxBackoff)
}

// PersistentStartError returns the error if the node should leave the lease to others because its server persistently
// fails to start, and "" otherwise. The condition expires, because the node may be the only candidate. The others get
// one ttl to take over, and more after each failure, so that members that all fail do not pass the lease around
// rapidly.
func (t Retries) PersistentStartError(now, ttl time.Duration) string {
	e := t.LastAttempt(TaskStartReplica)
	if !e.isPersistentFailure() || now-e.At >= min(2*Backoff(e.Failures), maxBackoff)+ttl {
		return ""
	}
	return e.Failed
}

// isPersistentFailure reports whether a retry is unlikely to help.
func (e FailedAttempt) isPersistentFailure() bool {
	return e.isFailing() && (e.Permanent || e.Failures >= 3)
}

// isFailing reports whether the task has failed and has not succeeded since.
func (e FailedAttempt) isFailing() bool { return e.Failed != "" && e.SucceededAt == 0 }

// needsClone reports whether the server fails to start because its data is damaged, and no clone was made recently.
// If a fresh clone does not start either, the source is damaged too, and cloning in a loop would only load it.
func (t Retries) needsClone(now time.Duration) bool {
	e, copied := t.LastAttempt(TaskStartReplica), t.LastAttempt(TaskClone)
	failsOnDamage := e.Damaged && e.SucceededAt == 0 && e.Failures >= 2
	clonedRecently := copied.SucceededAt != 0 && now-copied.SucceededAt <= time.Hour
	return failsOnDamage && !clonedRecently
}

// TimeUntilRetry returns the time until a failed task may be retried, or 0 if it may run now.
func TimeUntilRetry(v View, kind TaskKind) time.Duration {
	e := v.Retries.LastAttempt(kind)
	if !e.isFailing() {
		return 0
	}
	return max(Backoff(e.Failures)-(v.Now-e.At), 0)
}

// StartTaskUnlessBackingOff adds an action that starts a task to d, unless that kind of task is backing off after a
// failure.
func StartTaskUnlessBackingOff(v View, kind TaskKind, d Decision, a Action) Decision {
	if v.Self.DiskFailed && kind.NeedsStateDirectory() {
		d.Detail += "; waiting, because " + textDiskFailed
		return d
	}
	if wait := TimeUntilRetry(v, kind); wait > 0 {
		d.Detail = fmt.Sprintf("%s; the last attempt failed (%s); retrying in %v", d.Detail,
			v.Retries.LastAttempt(kind).Failed, roundForDisplay(wait))
		d.Wake = max(wait, 5*time.Millisecond)
		return d
	}
	d.Actions = append(d.Actions, a)
	return d
}
