package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/fencing"
	"github.com/pgregent/pgregent/internal/agent/journal"
	"github.com/pgregent/pgregent/internal/agent/lineage"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/problem"
)

// tasks holds the running task and the outcome of the previous one.
type tasks struct {
	host     sched.Host
	log      *slog.Logger
	inbox    *component.Inbox
	problems *component.Problems
	counters component.Counters
	config   *settings.Config
	server   *pgserver.Server
	guard    *fencing.Guard
	trace    *journal.Tracer

	Current *task // nil if no task is running
	Last    outcome

	steppedDown stepDown
}

func newTasks(env component.Env, config *settings.Config, server *pgserver.Server, guard *fencing.Guard,
	trace *journal.Tracer) *tasks {
	return &tasks{
		host:     env.Host,
		log:      env.Log,
		inbox:    env.Inbox,
		problems: env.Problems,
		counters: env.Counters,
		config:   config,
		server:   server,
		guard:    guard,
		trace:    trace,
	}
}

// task is a long-running action that runs concurrently with the loop.
type task struct {
	kind            policy.TaskKind
	member          string
	since           time.Duration
	cancel          context.CancelFunc
	finishedRunning bool // it has returned; see finished and failed
	intentSubmitted bool // a promotion has submitted its intent
	clientsPaused   bool // clients are paused until it ends
	finished        time.Duration
	observations    uint64 // the server's observation count when it returned
	failed          error
	done            func(error) // if not nil, called in the loop with the result
	progress        atomic.Pointer[postgres.Progress]

	// replayed is the replay position of a promotion, and replayedAt is when it last changed.
	replayed   wal.LSN
	replayedAt time.Duration
}

// outcome is how the last task ended.
type outcome struct {
	policy.Outcome
	at      time.Duration
	err     error
	retries policy.Retries // the results of this and earlier tasks
	crash   time.Duration  // time of a crash that is not yet in retries, or 0
}

// start runs f as the current task. A running task is canceled, and its outcome is ignored.
func (t *tasks) start(ctx context.Context, kind policy.TaskKind, member string,
	f func(context.Context, *task) error) *task {
	if t.Current != nil {
		t.log.Debug("replacing task", "task", string(t.Current.kind), "new_task", string(kind))
		t.Current.cancel()
		t.Current.notify()
	}
	call, cancel := t.host.Within(ctx, sched.NoTimeout)
	next := &task{kind: kind, member: member, since: t.host.Now(), cancel: cancel}
	t.Current = next
	t.trace.Step(string(kind))
	t.logTaskStart(next)
	t.host.Go(func() {
		err := f(call, next)
		cancel()
		t.inbox.Post(func() { t.ended(next, err) })
	})
	return next
}

// ended records that a task has returned. The policy sees it as running until PostgreSQL has been observed again,
// because a decision based on an older observation could repeat the task.
func (t *tasks) ended(old *task, err error) {
	now := t.host.Now()
	took := now - old.since
	name := api.TaskCounter(old.kind)
	t.counters.Timed(name+"_total", name+"_seconds_total", name+"_failed_total", took, err)
	t.logTaskResult(old, took, err)
	old.finishedRunning, old.finished, old.failed, old.observations = true, now, err, t.server.Observations
	t.trace.Step(journal.StepObserve)
	if t.Current != old {
		old.notify()
	}
	t.server.RequestRefresh()
}

// notify calls done for a finished task. For the current task this waits until settle, or the caller's next request
// would find it still running.
func (t *task) notify() {
	if t.finishedRunning && t.done != nil {
		t.done(t.failed)
		t.done = nil
	}
}

// settle turns a finished task into the last outcome, once an observation of PostgreSQL has started after its end. It
// returns that task, or nil.
func (t *tasks) settle(observation uint64) *task {
	old := t.Current
	if old == nil || !old.finishedRunning || observation <= old.observations {
		return nil
	}
	t.Current = nil
	old.notify()
	next := outcome{at: old.finished, err: old.failed, retries: t.Last.retries, crash: t.Last.crash,
		Outcome: policy.Outcome{Kind: old.kind, Member: old.member}}
	if err := old.failed; err != nil {
		next.Failed, next.Failures = err.Error(), 1
		if t.Last.Kind == old.kind && t.Last.Failed != "" {
			next.Failures += t.Last.Failures
		}
		next.Permanent = errors.Is(err, postgres.ErrRewindImpossible) || errors.Is(err, postgres.ErrSystemID) ||
			errors.Is(err, errPrePromote) ||
			// Another member should take over if it can.
			old.kind == policy.TaskStartReplica && errors.Is(err, errStillStarting)
		if start := (*postgres.StartError)(nil); errors.As(err, &start) {
			next.Permanent, next.Damaged = true, start.Damaged
		}
	}
	// Neither says anything about the outcome of a next try.
	if !errors.Is(old.failed, context.Canceled) && !errors.Is(old.failed, lineage.ErrStartDeclined) {
		next.retries = next.retries.TaskFinished(next.Outcome, next.at)
	}
	t.reportDataTask(old)
	t.Last = next
	return old
}

// exited records that the postmaster has exited, possibly in a crash.
func (t *tasks) exited(e fence.Event) {
	if t.server.RecordExit(e) && e.Signal == 0 {
		t.Last.crash = t.host.Now()
	}
}

// recordOutage reports why PostgreSQL is not running: its last fatal log entry, or the error that prevents its start.
func (t *tasks) recordOutage() {
	if t.Last.crash != 0 && t.Current == nil {
		why := cmp.Or(t.server.ExitReason, "no error was logged")
		t.Last.retries, t.Last.crash = t.Last.retries.Crashed(why, t.Last.crash), 0
	}
	running := t.guard.Err != nil || t.guard.Postmaster.Running
	var start *postgres.StartError
	const remedy = "check the PostgreSQL log and correct the error; pgregent keeps trying to start it"
	switch {
	case t.server.Responding && running:
		t.problems.Clear(problem.PostgresNotRunning)
		if t.Current == nil {
			t.Last.retries = t.Last.retries.Responded(t.host.Now())
		}
	case t.server.Incomplete != "": // reportDataProblems reports the cause.
		t.problems.Clear(problem.PostgresNotRunning)
	case t.server.ExitReason != "" && !running:
		t.problems.Set(problem.PostgresNotRunning, "PostgreSQL is not running: "+t.server.ExitReason, remedy)
	case t.Current == nil && errors.As(t.Last.err, &start):
		t.problems.Set(problem.PostgresNotRunning, "PostgreSQL is not running: "+start.Err.Error(), remedy)
	}
	if t.server.TrackDisks() {
		t.Last.retries = nil // Retry immediately what failed for lack of space.
	}
}
