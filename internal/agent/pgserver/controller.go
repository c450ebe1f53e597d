package pgserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// Controller serializes the calls that change PostgreSQL, and applies settings.
type Controller struct {
	host     sched.Host
	log      *slog.Logger
	inbox    *component.Inbox
	problems *component.Problems

	*sched.Postgres
	busy             bool               // a call is running; only Observe and Identify may run concurrently
	cancelBackground context.CancelFunc // cancels the background call; nil before the first one

	// The next fields describe the settings last applied. Changes are applied in the background and retried until they
	// succeed.
	applied *postgres.Settings // nil forces the next attempt
	role    postgres.Role
	at      time.Duration
	due     bool // apply the settings even if they are unchanged
	refused bool // some settings were rejected, and may become valid later
	failed  bool // the last attempt failed
	backoff time.Duration

	// newUpstream is the upstream that was last configured, until an observation shows it; see ExpectedUpstream.
	newUpstream *string

	certificateChanges uint64 // the last value of postgres.Status.CertificateChanges

	unknown []string // parameters that warnUnknown has logged

	restoreSuspended bool // restore_command is left out of the configuration; see trackHungRestore
}

// NewController returns an idle Controller for pg.
func NewController(env component.Env, pg postgres.Controller) *Controller {
	return &Controller{
		host:     env.Host,
		log:      env.Log,
		inbox:    env.Inbox,
		problems: env.Problems,
		Postgres: sched.NewPostgres(env.Host, pg),
	}
}

// Apply passes settings to the Controller and reports the rejected ones as a problem.
func (p *Controller) Apply(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.ConfigureResult, error) {
	if p.restoreSuspended {
		s = withoutRestoreCommand(s)
	}
	done, err := p.Configure(ctx, s, role, up)
	// A failed attempt to disconnect may have taken effect, and must not be undone either.
	if role == postgres.RoleReplica && !up.Keep && (err == nil || up.Name == "") {
		p.newUpstream = new(up.Name)
	}
	if err != nil {
		return done, err
	}
	refused := p.warnUnknown(done.Rejected)
	p.refused = len(refused) > 0
	p.problems.Clear(problem.SettingsNotApplied)
	p.problems.Set(problem.SettingsRejected, refusedText(refused),
		"correct or revert them with `pgregent edit-config` or in the local configuration file")
	return done, nil
}

// warnUnknown logs each parameter that PostgreSQL does not recognize once, and returns the other refused settings. An
// unknown parameter is not a problem: it is often meant for another major version, and the server runs without it.
func (p *Controller) warnUnknown(all []postgres.RejectedSetting) (others []postgres.RejectedSetting) {
	for _, r := range all {
		switch {
		case !r.Unknown:
			others = append(others, r)
		case !slices.Contains(p.unknown, r.Setting):
			p.unknown = append(p.unknown, r.Setting)
			p.log.Warn("ignoring a parameter that this version of PostgreSQL does not recognize", "parameter", r.Setting)
		}
	}
	return others
}

// Reconcile applies changed settings to the running server. It does so even if the server is unresponsive,
// because the old settings may be the cause. It calls reloaded after the server has reloaded them.
func (p *Controller) Reconcile(ctx context.Context, settings postgres.Settings, role postgres.Role,
	up postgres.Upstream, reloaded func()) {
	now := p.host.Now()
	switch {
	case p.due || p.refused && now-p.at >= refusedRetryInterval:
		p.applied, p.due = nil, false
	case !p.failed:
		p.backoff = time.Second
	case now-p.at >= p.backoff:
		p.applied, p.backoff = nil, min(2*p.backoff, refusedRetryInterval)
	}
	if p.applied != nil && reflect.DeepEqual(*p.applied, settings) {
		return
	}
	wanted := settings // A separate variable keeps the comparison above free of heap allocations.
	p.applied, p.role, p.at = &wanted, role, now
	begun := p.Background(ctx, "configuration", ApplyTimeout, func(ctx context.Context) error {
		done, err := p.Apply(ctx, wanted, role, up)
		p.failed = err != nil
		switch {
		case err != nil && errors.Is(ctx.Err(), context.Canceled): // preempted by Lock
			p.due = true
			return err
		case err != nil:
			p.problems.Set(problem.SettingsNotApplied, "failed to apply PostgreSQL settings: "+err.Error(),
				"check free space and permissions in the configuration directory; pgregent keeps retrying")
		case done.Changed:
			reloaded()
		}
		return nil
	})
	if !begun {
		p.due = true // The Controller is busy. Retry in the next cycle.
	}
}

// ExpectedUpstream returns the upstream that a change of settings has to preserve, given the observed one.
//
// Safety: the observation may predate the last change of the upstream. Writing it back would reconnect a replica that
// was just disconnected, without a comparison of its WAL with the upstream's (invariant I10).
func (p *Controller) ExpectedUpstream(observed string) string {
	if p.newUpstream != nil && *p.newUpstream != observed {
		return *p.newUpstream
	}
	p.newUpstream = nil
	return observed
}

// ForgetUpstream discards the last configured upstream, once the server is no longer the replica it was meant for.
func (p *Controller) ForgetUpstream() { p.newUpstream = nil }

// SettingsDue makes the next cycle apply the settings again.
func (p *Controller) SettingsDue() { p.due = true }

// trackCertificateChanges schedules a reload if PostgreSQL's TLS files have changed. The reload goes through Configure,
// so it never overlaps a promotion or another change of the configuration files.
func (p *Controller) trackCertificateChanges(count uint64) {
	if count > p.certificateChanges {
		p.certificateChanges = count
		p.inbox.Post(p.SettingsDue)
	}
}

// SettingsOf returns the settings last applied for the role, or now if there are none. This keeps untested settings off
// the critical path.
func (p *Controller) SettingsOf(role postgres.Role, now postgres.Settings) postgres.Settings {
	if p.applied != nil && p.role == role {
		return *p.applied
	}
	return now
}

// refusedText lists the rejected settings with their reasons.
func refusedText(refused []postgres.RejectedSetting) string {
	if len(refused) == 0 {
		return ""
	}
	var all []string
	for _, r := range refused {
		all = append(all, fmt.Sprintf("%s (%s)", r.Setting, r.Reason))
	}
	return "invalid PostgreSQL settings were not applied: " + strings.Join(all, "; ")
}

// Background runs f in the background if the Controller is idle, and reports whether it did.
func (p *Controller) Background(ctx context.Context, what string, timeout time.Duration,
	f func(context.Context) error) bool {
	if p.busy {
		return false
	}
	p.busy = true
	call, cancel := p.host.Within(ctx, timeout)
	p.cancelBackground = cancel
	p.host.Go(func() {
		defer func() { p.busy = false }()
		defer cancel()
		if err := f(call); err != nil && !errors.Is(call.Err(), context.Canceled) {
			p.log.Warn("failed to update PostgreSQL; will retry", "update", what, "error", err)
		}
	})
	return true
}

// Lock reserves the Controller for an urgent operation and returns the function that releases it. A running background
// call is canceled and retried later.
func (p *Controller) Lock() (done func()) {
	if p.cancelBackground != nil {
		p.cancelBackground()
	}
	p.host.Await(context.Background(), sched.NoTimeout, func() bool {
		return !p.busy
	})
	p.busy = true
	return func() { p.busy = false }
}

const (
	// ApplyTimeout leaves time to find the invalid setting among many. Lock cancels the call earlier.
	ApplyTimeout = 30 * time.Second
	// refusedRetryInterval is the time between attempts to apply rejected settings.
	refusedRetryInterval = 30 * time.Second
)
