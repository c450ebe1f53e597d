package policy

import (
	"fmt"
	"slices"
	"time"
)

// Tries records the recent failures of retryable tasks, and determines the backoff before the next attempt. It is
// immutable: methods that record an event return a new value.
type Tries []Try

// Try is the most recent failure of one kind of task.
type Try struct {
	Kind       TaskKind
	Failed     string
	Impossible bool          `json:"Impossible"` // see Outcome.Permanent
	Damaged    bool          // see Outcome.Damaged
	Times      int           `json:"Times"` // number of consecutive failures
	At         time.Duration // time of the last failure, on the node's clock
	// Worked is when the server responded after a start, or 0 if it has not since the failure. The failure count
	// continues if the server exits soon afterwards. For a clone, it is when the last one completed.
	Worked time.Duration `json:"Worked"`
}

// minUptime is how long a server must run before its start counts as successful.
const minUptime = 10 * time.Second

// countsAs returns the kind under which a task's failures are counted. A server that does not start as a primary does
// not start as a replica either.
func countsAs(kind TaskKind, impossible bool) TaskKind {
	if kind == TaskStartPrimary || kind == TaskRestart && impossible {
		return TaskStartReplica
	}
	return kind
}

func (t Tries) of(kind TaskKind) Try {
	i := slices.IndexFunc(t, func(e Try) bool { return e.Kind == countsAs(kind, false) })
	if i < 0 {
		return Try{}
	}
	return t[i]
}

func (t Tries) with(e Try) Tries {
	out := slices.DeleteFunc(slices.Clone(t), func(old Try) bool { return old.Kind == e.Kind })
	if e.Failed == "" && e.Worked == 0 {
		return out
	}
	return append(out, e)
}

// Ended records the outcome of a task.
func (t Tries) Ended(o Outcome, at time.Duration) Tries {
	e := t.of(countsAs(o.Kind, o.Impossible))
	e.Kind = countsAs(o.Kind, o.Impossible)
	switch {
	case o.Failed != "":
		return t.failed(e, o, at)
	case e.Kind == TaskStartReplica:
		e.Worked = at
		return t.with(e)
	case e.Kind == TaskClone: // earlier start failures do not apply to the new data
		return t.with(Try{Kind: TaskStartReplica}).with(Try{Kind: TaskClone, Worked: at})
	}
	return t.with(Try{Kind: e.Kind})
}

// Crashed records that the server exited unexpectedly. Shortly after a start, that counts as a failed start.
func (t Tries) Crashed(why string, at time.Duration) Tries {
	e := t.of(TaskStartReplica)
	if e.Worked == 0 || at-e.Worked >= minUptime {
		return t
	}
	return t.failed(e, Outcome{Failed: "PostgreSQL ended by itself right after its start: " + why}, at)
}

// Answers records that the server responds. Its start may already have been counted as failed because it timed out.
func (t Tries) Answers(at time.Duration) Tries {
	e := t.of(TaskStartReplica)
	if e.Failed == "" || e.Worked != 0 {
		return t
	}
	e.Worked = at
	return t.with(e)
}

func (t Tries) failed(e Try, o Outcome, at time.Duration) Tries {
	if e.Worked != 0 && at-e.Worked >= minUptime {
		e.Times = 0 // the server ran long enough in between
	}
	return t.with(Try{Kind: e.Kind, Failed: o.Failed, Impossible: o.Impossible, Damaged: o.Damaged, Times: e.Times + 1,
		At: at})
}

// maxBackoff caps the retry delay, and so the time until a node notices that a problem is fixed.
const maxBackoff = 30 * time.Second

// backoff returns the delay after the given number of consecutive failures.
func backoff(times int) time.Duration {
	return min(time.Duration(times*times)*500*time.Millisecond, maxBackoff)
}

// Unstartable returns the error if the node should leave the lease to others because its server persistently fails to
// start, and "" otherwise. The condition expires, because the node may be the only candidate. The others get one ttl to
// take over, and more after each failure, so that members that all fail do not pass the lease around rapidly.
func (t Tries) Unstartable(now, ttl time.Duration) string {
	e := t.of(TaskStartReplica)
	if !e.persistent() || now-e.At >= min(2*backoff(e.Times), maxBackoff)+ttl {
		return ""
	}
	return e.Failed
}

// persistent reports whether a retry is unlikely to help.
func (e Try) persistent() bool {
	return e.Failed != "" && e.Worked == 0 && (e.Impossible || e.Times >= 3)
}

// needsClone reports whether the server fails to start because its data is damaged, and no clone was made recently.
func (t Tries) needsClone(now time.Duration) bool {
	e, copied := t.of(TaskStartReplica), t.of(TaskClone)
	return e.Damaged && e.Worked == 0 && e.Times >= 2 && (copied.Worked == 0 || now-copied.Worked > time.Hour)
}

// retryIn returns the time until a failed task may be retried, or 0 if it may run now.
func retryIn(v View, kind TaskKind) time.Duration {
	e := v.Tries.of(kind)
	if e.Failed == "" || e.Worked != 0 {
		return 0
	}
	return max(backoff(e.Times)-(v.Now-e.At), 0)
}

// attempt adds an action that starts a task to d, unless that kind of task is backing off after a failure.
func attempt(v View, kind TaskKind, d Decision, a Action) Decision {
	if wait := retryIn(v, kind); wait > 0 {
		d.Detail = fmt.Sprintf("%s; the last try failed (%s), the next one begins in %v", d.Detail,
			v.Tries.of(kind).Failed, round(wait))
		d.Wake = max(wait, 5*time.Millisecond)
		return d
	}
	d.Actions = append(d.Actions, a)
	return d
}
