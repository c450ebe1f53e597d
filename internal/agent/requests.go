package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/policy"
	"github.com/pgregent/pgregent/ha/rest"
)

// requests are what operators asked this node for. They are lost with the process.
type requests struct {
	*base

	restart      *pendingRestart
	Scheduled    *scheduledRestart
	Reinit       *pendingReinit
	StartTimeout time.Duration // of the restart that PostgreSQL has not come back from; 0: primary_start_timeout

	droppedAt time.Duration // when an accepted request was last reported as dropped
}

type pendingRestart struct {
	rest.RestartRequest
	since time.Duration
	begun bool
	// revived reports whether PostgreSQL was down, so that the restart is over as soon as it answers.
	revived bool
	// answered reports whether it is over, and err how.
	answered bool
	err      error
}

type scheduledRestart struct {
	rest.RestartRequest
	started time.Time // when the postmaster was started that it is meant for
}

type pendingReinit struct {
	rest.ReinitializeRequest
	copying bool // its copy was begun
}

// view puts what operators asked for into the policy's words.
func (w *requests) view(v *policy.View) {
	if r := w.restart; r != nil && !r.begun {
		v.Restart = &policy.RestartRequest{Role: r.Role, Below: r.Below, Pending: r.Pending}
	}
	if r := w.Scheduled; r != nil {
		started := w.server.PostmasterStart
		v.Scheduled = &policy.RestartRequest{
			In: r.At.Sub(w.host.Date()), Role: r.Role, Below: r.Below, Pending: r.Pending,
			Happened: w.server.Answered && !started.IsZero() && !r.started.IsZero() && !started.Equal(r.started),
		}
	}
	if r := w.Reinit; r != nil {
		v.Reinit = &policy.ReinitRequest{Force: r.Force, FromLeader: r.FromLeader, Copying: r.copying}
	}
}

// awaitRestart asks for a restart, and waits until it is over.
func (w *requests) awaitRestart(ctx context.Context, r rest.RestartRequest) error {
	own := &pendingRestart{RestartRequest: r}
	err := w.inLoop(ctx, func() error {
		if w.restart != nil {
			return &rest.Refusal{Text: string(policy.TaskRestart) + textInProgress}
		}
		own.since, w.restart = w.host.Now(), own
		return nil
	})
	if err != nil {
		return err
	}
	if !w.host.Await(ctx, noTimeout, func() bool { return own.answered || w.runEnded }) {
		return ctx.Err()
	}
	if !own.answered {
		return &rest.Refusal{Text: textRestartFailed + ": this node is stopping", Err: rest.ErrFailed}
	}
	return own.err
}

// begin takes the request that a restart is for. It returns the limit that came with it, and whether somebody waits for
// the end.
func (w *requests) begin(scheduled bool) (limit time.Duration, awaited bool) {
	switch r := w.restart; {
	case scheduled && w.Scheduled != nil:
		limit, w.Scheduled = w.Scheduled.Timeout, nil
	case r != nil && !r.begun:
		limit, r.begun, awaited = r.Timeout, true, true
	}
	return limit, awaited
}

// setStartTimeout says that PostgreSQL is to come back from a restart within a limit, which it returns.
func (w *requests) setStartTimeout(limit time.Duration) time.Duration {
	if w.StartTimeout = limit; limit == 0 {
		return w.config.startTimeout()
	}
	return limit
}

// revive says that the restart that was asked for is one of a server that is down.
func (w *requests) revive() {
	if r := w.restart; r != nil {
		r.begun, r.revived, r.since = true, true, w.host.Now()
	}
}

// serverBack says that PostgreSQL answers again.
func (w *requests) serverBack() {
	w.StartTimeout = 0
	if r := w.restart; r != nil && r.revived {
		w.respond(nil)
	}
}

// respond tells whoever waits for a restart, and forgets the request.
func (w *requests) respond(err error) {
	if r := w.restart; r != nil {
		r.answered, r.err, w.restart = true, err, nil
	}
}

// refuse ends a request that the policy does not carry out.
func (w *requests) refuse(a policy.Refuse) {
	w.log.Info("a request is not carried out", "request", string(a.Request), "why", a.Why)
	switch a.Request {
	case policy.RequestRestart:
		w.respond(&rest.Refusal{Text: a.Why})
	case policy.RequestScheduled:
		w.Scheduled = nil
		if !a.Unneeded {
			w.reportDropped("the scheduled restart was not carried out: ", a.Why)
		}
	case policy.RequestReinit:
		w.Reinit = nil
		w.reportDropped(rest.ReinitDropped, a.Why)
	}
}

// expire refuses a restart that the situation has not let begin: somebody waits for an answer.
func (w *requests) expire(d policy.Decision) {
	if w.host.Now()-w.droppedAt > droppedRequestRetention {
		w.clearDropped()
	}
	r := w.restart
	switch {
	case r == nil:
	case r.revived && w.host.Now()-r.since > max(r.Timeout, w.config.startTimeout()):
		w.respond(&rest.Refusal{Text: textStillStarting, Err: rest.ErrOutcomeUnknown})
	case !r.begun && w.host.Now()-r.since >= max(2*w.config.LoopWait, 10*time.Second):
		w.refuse(policy.Refuse{Request: policy.RequestRestart, Why: fmt.Sprintf("%s: %s", textRestartFailed, d.Detail)})
	}
}

// schedule notes a restart for later; nil: none. It says whether there was one.
func (w *requests) schedule(r *rest.RestartRequest) (had bool) {
	had, w.Scheduled = w.Scheduled != nil, nil
	if r != nil {
		w.clearDropped()
		w.Scheduled = &scheduledRestart{RestartRequest: *r, started: w.server.PostmasterStart}
	}
	return had
}

// reinitialize notes that the data is to be copied anew; nil: it is not, any more.
func (w *requests) reinitialize(r *rest.ReinitializeRequest) {
	if w.Reinit = nil; r != nil {
		w.clearDropped()
		w.Reinit = &pendingReinit{ReinitializeRequest: *r}
	}
}

// copying says that a copy begins.
func (w *requests) copying() {
	if w.Reinit != nil {
		w.Reinit.copying = true
	}
}

// scheduledKey is the scheduled restart as the member's key shows it (reference section 1.4); nil: none.
func (w *requests) scheduledKey() map[string]any {
	r := w.Scheduled
	if r == nil {
		return nil
	}
	m := r.Published()
	if !r.started.IsZero() {
		m["postmaster_start_time"] = strings.Replace(cluster.ISOFormat(r.started), "T", " ", 1)
	}
	return m
}
