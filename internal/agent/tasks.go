package agent

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// tasks are the long action that runs, and how the last one ended.
type tasks struct {
	*base
	Current *task // nil: none runs
	Last    outcome

	steppedDown stepDown
}

// task is the long action that runs beside the loop.
type task struct {
	kind            policy.TaskKind
	member          string
	since           time.Duration
	cancel          context.CancelFunc
	finishedRunning bool // it has ended, at finished, with failed
	intended        bool // a promotion has asked for its intent to be written
	clientsPaused   bool // clients have been asked to wait until it has ended
	finished        time.Duration
	observations    uint64 // how many looks at PostgreSQL had been begun then
	failed          error
	done            func(error) // told how it ended, on the loop's goroutine; may be nil
	progress        atomic.Pointer[postgres.Progress]

	// replayed is the replay position of a promotion, and replayedAt is when it last changed.
	replayed   wal.LSN
	replayedAt time.Duration
}

// outcome is how the last task ended.
type outcome struct {
	policy.Outcome
	at    time.Duration
	err   error
	tries policy.Tries  // how this and earlier ones went
	crash time.Duration // when the server ended by itself, while that is not in tries; 0: it did not
}

// start runs f beside the loop. A running task is cancelled first; its end no longer counts.
func (t *tasks) start(ctx context.Context, kind policy.TaskKind, member string,
	f func(context.Context, *task) error) *task {
	if t.Current != nil {
		t.log.Info("replacing a task", "task", string(t.Current.kind), "by", string(kind))
		t.Current.cancel()
		t.Current.notify()
	}
	call, cancel := t.host.Within(ctx, noTimeout)
	next := &task{kind: kind, member: member, since: t.host.Now(), cancel: cancel}
	t.Current = next
	t.trace.step(string(kind))
	t.log.Info("task begins", "task", string(kind), "of", member)
	t.host.Go(func() {
		err := f(call, next)
		cancel()
		t.post(func() { t.ended(next, err) })
	})
	return next
}

// ended notes a task's end. For the policy it goes on running until PostgreSQL was looked at again: a decision on what
// was seen before the task did its work could do it once more.
func (t *tasks) ended(old *task, err error) {
	now := t.host.Now()
	took := now - old.since
	name := rest.TaskCounter(old.kind)
	t.counters.timed(name+"_total", name+"_seconds_total", name+"_failed_total", took, err)
	if err != nil {
		t.log.Warn("task failed", "task", string(old.kind), "of", old.member, "after", took.Round(time.Millisecond),
			"error", err)
	} else {
		t.log.Info("task done", "task", string(old.kind), "of", old.member, "after", took.Round(time.Millisecond))
	}
	old.finishedRunning, old.finished, old.failed, old.observations = true, now, err, t.server.Observations
	t.trace.step(stepObserve)
	if t.Current != old {
		old.notify()
	}
	t.server.requestRefresh()
}

// notify tells who waits for a task that is over. Not before settle: what they ask next would find it running still.
func (t *task) notify() {
	if t.finishedRunning && t.done != nil {
		t.done(t.failed)
		t.done = nil
	}
}

// settle turns a task that has ended into the last outcome, once a look at PostgreSQL was begun after its end. It
// returns the task; nil: there is none.
func (t *tasks) settle(look uint64) *task {
	old := t.Current
	if old == nil || !old.finishedRunning || look <= old.observations {
		return nil
	}
	t.Current = nil
	old.notify()
	next := outcome{at: old.finished, err: old.failed, tries: t.Last.tries, crash: t.Last.crash,
		Outcome: policy.Outcome{Kind: old.kind, Member: old.member}}
	if err := old.failed; err != nil {
		next.Failed, next.Times = err.Error(), 1
		if t.Last.Kind == old.kind && t.Last.Failed != "" {
			next.Times += t.Last.Times
		}
		next.Impossible = errors.Is(err, postgres.ErrRewindImpossible) || errors.Is(err, postgres.ErrSystemID) ||
			errors.Is(err, errPrePromote) ||
			// another member is to lead, if one can
			old.kind == policy.TaskStartReplica && errors.Is(err, errStillStarting)
		if start := (*postgres.StartError)(nil); errors.As(err, &start) {
			next.Impossible, next.Damaged = true, start.Damaged
		}
	}
	// Neither says anything about the outcome of a next try.
	if !errors.Is(old.failed, context.Canceled) && !errors.Is(old.failed, errStartDeclined) {
		next.tries = next.tries.Ended(next.Outcome, next.at)
	}
	t.reportDataTask(old)
	t.Last = next
	return old
}

// exited is told that the postmaster ended, which it may have done by itself.
func (t *tasks) exited(e fence.Event) {
	if t.server.ended(e) && e.Signal == 0 {
		t.Last.crash = t.host.Now()
	}
}

// subjectServer is the problem that PostgreSQL does not run although it should.
const subjectServer = "postgresql"

// noteOutage shows why PostgreSQL does not run: what it said itself when it ended, or what keeps it from being started.
func (t *tasks) noteOutage() {
	if t.Last.crash != 0 && t.Current == nil {
		why := cmp.Or(t.server.Ended, "it did not say why")
		t.Last.tries, t.Last.crash = t.Last.tries.Crashed(why, t.Last.crash), 0
	}
	running := t.guard.Err != nil || t.guard.Postmaster.Running
	var start *postgres.StartError
	switch {
	case t.server.Answered && running:
		t.problems.set(subjectServer, "")
		if t.Current == nil {
			t.Last.tries = t.Last.tries.Answers(t.host.Now())
		}
	case t.server.Incomplete != "": // reportDataProblems reports the cause.
		t.problems.set(subjectServer, "")
	case t.server.Ended != "" && !running:
		t.problems.set(subjectServer, "PostgreSQL does not run: "+t.server.Ended)
	case t.Current == nil && errors.As(t.Last.err, &start):
		t.problems.set(subjectServer, "PostgreSQL does not run: "+start.Err.Error())
	}
	if t.server.noteDisks() {
		t.Last.tries = nil // what failed for want of room is tried at once
	}
}
