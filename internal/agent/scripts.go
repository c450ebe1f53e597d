package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// Scripts are the programs that an operator's configuration puts on the way of planned changes (reference section
// 5.23). A fence waits for none of them: it replaces the task that does, which ends their context (hazard E4).
type Scripts interface {
	// Configure is called with the `postgresql` section of the dynamic configuration, at the start and whenever the
	// dynamic configuration changed, one call after the other. It does not change the map. No script runs before it has
	// returned.
	Configure(dynamic map[string]any)
	// PrePromote runs before this node's replica is promoted, while the node holds the lease. An error refuses the
	// promotion. It returns soon after ctx ended.
	PrePromote(ctx context.Context) error
	// BeforeStop runs before PostgreSQL is stopped in order. An error is logged and changes nothing. It returns soon
	// after ctx ended.
	BeforeStop(ctx context.Context) error
}

// prePromoteTimeout is how long pre_promote may run when primary_start_timeout sets no other limit: so long the cluster
// has no primary.
const prePromoteTimeout = time.Minute

// errPrePromote is the cause of a promotion that the operator's script refused.
var errPrePromote = errors.New("pre_promote refused the promotion")

// scripts are the operator's.
type scripts struct {
	*base
	Scripts
	heard *scriptsConfig // how they took the last configuration over; nil: there are none
}

// scriptsConfig is how the scripts took a configuration over.
type scriptsConfig struct {
	done bool
	err  error // then: why they have not
}

// scriptsConfigureWait is how long the loop waits for that: enough for what only notes it, so that a callback of the same turn
// runs by it, too.
const scriptsConfigureWait = 20 * time.Millisecond

// configureScripts tells the scripts what the dynamic configuration says of them. One that hangs costs no lease.
func (s *scripts) configureScripts() {
	if s.Scripts == nil {
		return
	}
	section, before, now := s.config.PostgreSQL, s.heard, &scriptsConfig{}
	s.heard = now
	ctx := context.Background()
	s.host.Go(func() {
		s.host.Await(ctx, noTimeout, func() bool { return before == nil || before.done })
		var err error
		s.host.Call(func() { err = recoverPanic(func() error { s.Configure(section); return nil }) })
		text := ""
		if now.done, now.err = true, err; err != nil {
			text = "the scripts (pre_promote, before_stop) do not take the dynamic configuration over, and do not run: " + err.Error()
		}
		s.problems.set("scripts", text)
	})
	s.host.Await(ctx, scriptsConfigureWait, func() bool { return now.done })
}

// script runs one of the scripts by the configuration in force: an old one may name another program.
func (s *scripts) script(ctx context.Context, f func(context.Context) error) error {
	h := s.heard
	if !s.host.Await(ctx, noTimeout, func() bool { return h.done }) || h.err != nil {
		return fmt.Errorf("the dynamic configuration is not taken over: %w", cmp.Or(h.err, ctx.Err()))
	}
	return s.callUserCode(ctx, f)
}

// prePromote asks the operator's script, within limit.
func (s *scripts) prePromote(ctx context.Context, limit time.Duration) error {
	if s.Scripts == nil {
		return nil
	}
	if limit <= 0 {
		limit = prePromoteTimeout
	}
	err := s.withTimeout(ctx, limit, func(ctx context.Context) error { return s.script(ctx, s.PrePromote) })
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w: %w", errPrePromote, err)
}

// beforeStop runs the operator's script before an orderly stop, within limit. No fence comes here.
func (s *scripts) beforeStop(ctx context.Context, limit time.Duration) {
	if s.Scripts == nil || ctx.Err() != nil {
		return
	}
	if err := s.withTimeout(ctx, limit, func(ctx context.Context) error { return s.script(ctx, s.BeforeStop) }); err != nil {
		s.log.Warn("before_stop failed; PostgreSQL is stopped all the same", "error", err)
	}
}

// beforeDemotionTimeout is how long BeforeDemotion may take.
const beforeDemotionTimeout = 10 * time.Second

// beforeDemotion tells the importer that a primary is about to be stopped in order. No fence comes here.
func (s *scripts) beforeDemotion(ctx context.Context) {
	if s.cfg.BeforeDemotion == nil || ctx.Err() != nil {
		return
	}
	err := s.withTimeout(ctx, beforeDemotionTimeout, func(ctx context.Context) error { return s.callUserCode(ctx, s.cfg.BeforeDemotion) })
	if err != nil {
		s.log.Warn("what is to happen before a demotion failed; PostgreSQL is stopped all the same", "error", err)
	}
}

// callUserCode calls code of an importer on the way of a task.
func (s *scripts) callUserCode(ctx context.Context, f func(context.Context) error) error {
	_, err := callUserCode(ctx, s.host, userCodeGrace, func() (struct{}, error) { return struct{}{}, f(ctx) })
	return err
}
