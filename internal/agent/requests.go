package agent

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/pgserver"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/problem"
)

// requests holds the operators' pending requests. They are not persisted.
type requests struct {
	host     sched.Host
	log      *slog.Logger
	inbox    *component.Inbox
	problems *component.Problems
	config   *settings.Config
	server   *pgserver.Server

	restart      *pendingRestart
	Scheduled    *scheduledRestart
	Reinit       *pendingReinit
	StartTimeout time.Duration // of the restart in progress; 0 means primary_start_timeout

	droppedAt time.Duration // when an accepted request was last reported as dropped
}

func newRequests(env component.Env, config *settings.Config, server *pgserver.Server) *requests {
	return &requests{
		host:     env.Host,
		log:      env.Log,
		inbox:    env.Inbox,
		problems: env.Problems,
		config:   config,
		server:   server,
	}
}

type pendingRestart struct {
	api.RestartRequest
	since time.Duration
	begun bool
	// wasDown reports whether PostgreSQL was down, so that the restart is complete as soon as it responds.
	wasDown bool
	// completed reports whether the restart has ended, with err as its result.
	completed bool
	err       error
}

type scheduledRestart struct {
	api.RestartRequest
	started time.Time // start time of the postmaster to be restarted
}

type pendingReinit struct {
	api.ReinitializeRequest
	copying bool // the clone has started
}

// view adds the pending requests to the policy's view.
func (w *requests) view(v *policy.View) {
	if r := w.restart; r != nil && !r.begun {
		v.Restart = &policy.RestartRequest{Role: r.Role, BelowVersion: r.Below, Pending: r.Pending}
	}
	if r := w.Scheduled; r != nil {
		started := w.server.PostmasterStart
		v.Scheduled = &policy.RestartRequest{
			In: r.At.Sub(w.host.Date()), Role: r.Role, BelowVersion: r.Below, Pending: r.Pending,
			AlreadyRestarted: w.server.Responding && !started.IsZero() && !r.started.IsZero() && !started.Equal(r.started),
		}
	}
	if r := w.Reinit; r != nil {
		v.Reinit = &policy.ReinitRequest{Force: r.Force, FromLeader: r.FromLeader, CloneStarted: r.copying}
	}
}

// awaitRestart requests a restart and waits for its result.
func (w *requests) awaitRestart(ctx context.Context, r api.RestartRequest) error {
	own := &pendingRestart{RestartRequest: r}
	err := w.inbox.InLoop(ctx, func() error {
		if w.restart != nil {
			return &api.Refusal{Text: string(policy.TaskRestart) + textInProgress}
		}
		own.since, w.restart = w.host.Now(), own
		return nil
	})
	if err != nil {
		return err
	}
	if !w.host.Await(ctx, sched.NoTimeout, func() bool { return own.completed || w.inbox.Closed() }) {
		return ctx.Err()
	}
	if !own.completed {
		return &api.Refusal{Text: textRestartFailed + ": the agent is stopping", Err: api.ErrFailed}
	}
	return own.err
}

// begin claims the request for a restart that is starting. It returns the request's timeout and whether a caller is
// waiting.
func (w *requests) begin(scheduled bool) (timeout time.Duration, awaited bool) {
	switch r := w.restart; {
	case scheduled && w.Scheduled != nil:
		timeout, w.Scheduled = w.Scheduled.Timeout, nil
	case r != nil && !r.begun:
		timeout, r.begun, awaited = r.Timeout, true, true
	}
	return timeout, awaited
}

// setStartTimeout records the start timeout of a restart and returns the effective value.
func (w *requests) setStartTimeout(timeout time.Duration) time.Duration {
	if w.StartTimeout = timeout; timeout == 0 {
		return w.config.StartTimeout()
	}
	return timeout
}

// markServerDown records that the requested restart applies to a server that is down.
func (w *requests) markServerDown() {
	if r := w.restart; r != nil {
		r.begun, r.wasDown, r.since = true, true, w.host.Now()
	}
}

// serverResponding records that PostgreSQL responds again.
func (w *requests) serverResponding() {
	w.StartTimeout = 0
	if r := w.restart; r != nil && r.wasDown {
		w.respond(nil)
	}
}

// respond delivers the result of a restart and removes the request.
func (w *requests) respond(err error) {
	if r := w.restart; r != nil {
		r.completed, r.err, w.restart = true, err, nil
	}
}

// refuse ends a request that the policy has refused.
func (w *requests) refuse(a policy.Refuse) {
	w.log.Info("request refused", "request", string(a.Request), "cause", a.Why)
	switch a.Request {
	case policy.RequestRestart:
		w.respond(&api.Refusal{Text: a.Why})
	case policy.RequestScheduled:
		w.Scheduled = nil
		if !a.Unneeded {
			w.reportDropped(problem.RestartDropped, "the scheduled restart was not carried out: "+a.Why)
		}
	case policy.RequestReinit:
		w.Reinit = nil
		w.reportDropped(problem.ReinitDropped, api.ReinitDropped+a.Why)
	}
}

// expire fails a restart that has not started or completed in time, because its caller is waiting.
func (w *requests) expire(d policy.Decision) {
	if w.host.Now()-w.droppedAt > droppedRequestRetention {
		w.clearDropped()
	}
	r := w.restart
	switch {
	case r == nil:
	case r.wasDown && w.host.Now()-r.since > max(r.Timeout, w.config.StartTimeout()):
		w.respond(&api.Refusal{Text: textStillStarting, Err: api.ErrOutcomeUnknown})
	case !r.begun && w.host.Now()-r.since >= max(2*w.config.LoopWait, 10*time.Second):
		w.refuse(policy.Refuse{Request: policy.RequestRestart, Why: fmt.Sprintf("%s: %s", textRestartFailed, d.Detail)})
	}
}

// schedule sets the scheduled restart, or clears it if r is nil. It reports whether there was one.
func (w *requests) schedule(r *api.RestartRequest) (existed bool) {
	existed, w.Scheduled = w.Scheduled != nil, nil
	if r != nil {
		w.clearDropped()
		w.Scheduled = &scheduledRestart{RestartRequest: *r, started: w.server.PostmasterStart}
	}
	return existed
}

// reinitialize sets the pending reinitialization, or clears it if r is nil.
func (w *requests) reinitialize(r *api.ReinitializeRequest) {
	if w.Reinit = nil; r != nil {
		w.clearDropped()
		w.Reinit = &pendingReinit{ReinitializeRequest: *r}
	}
}

// copying records that the clone has started.
func (w *requests) copying() {
	if w.Reinit != nil {
		w.Reinit.copying = true
	}
}

// scheduledKey returns the member key's scheduled_restart value, or nil.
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
