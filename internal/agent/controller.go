package agent

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// controller is what changes PostgreSQL.
type controller struct {
	*common
	postgres.Controller
	busy             bool               // somebody calls it: one at a time, Observe and Identify apart
	cancelBackground context.CancelFunc // ends the call that runs aside; nil: there was none

	// What PostgreSQL was last configured with. A change of the settings is handed over beside the loop, and again
	// until it has arrived.
	applied *postgres.Settings // nil: they are due
	role    postgres.Role
	at      time.Duration
	due     bool // also when the settings are the same
	refused bool // some are not in force: what they need may be there later
	failed  bool // they could not be handed over
	backoff time.Duration

	certificateChanges uint64 // the last value of postgres.Status.CertificateChanges

	unknown []string // parameters that warnUnknown has logged
}

// configure hands settings to the Controller, and shows which of them are not used.
func (p *controller) configure(ctx context.Context, s postgres.Settings, role postgres.Role,
	up postgres.Upstream) (postgres.Configured, error) {
	done, err := p.Configure(ctx, s, role, up)
	if err != nil {
		return done, err
	}
	refused := p.warnUnknown(done.Refused)
	p.refused = len(refused) > 0
	p.problems.set("settings", refusedText(refused))
	return done, nil
}

// warnUnknown logs each parameter that PostgreSQL does not recognize once, and returns the other refused settings. An
// unknown parameter is not a problem: it is often meant for another major version, and the server runs without it.
func (p *controller) warnUnknown(all []postgres.Refused) (others []postgres.Refused) {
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

// reconcileSettings applies a changed configuration to the running server, also when it does not answer: what keeps it from
// that may be the very settings that were corrected. reloaded is called when it has read them.
func (p *controller) reconcileSettings(ctx context.Context, settings postgres.Settings, role postgres.Role,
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
	wanted := settings // which goes on living; the comparison above is made in every turn
	p.applied, p.role, p.at = &wanted, role, now
	begun := p.background(ctx, "configuration", applyTimeout, func(ctx context.Context) error {
		done, err := p.configure(ctx, wanted, role, up)
		p.failed = err != nil
		switch {
		case err != nil && errors.Is(ctx.Err(), context.Canceled): // somebody else needs the server
			p.due = true
			return err
		case err != nil:
			p.problems.set("settings", "the settings cannot be handed to PostgreSQL, which is tried again: "+
				strings.ReplaceAll(err.Error(), "\n", "; "))
		case done.Changed:
			reloaded()
		}
		return nil
	})
	if !begun {
		p.due = true // another call has the server: the next turn does it
	}
}

// settingsDue has the settings handed over again.
func (p *controller) settingsDue() { p.due = true }

// noteCertificateChanges schedules a reload if PostgreSQL's TLS files have changed. The reload goes through Configure,
// so it never overlaps a promotion or another change of the configuration files.
func (p *controller) noteCertificateChanges(count uint64) {
	if count > p.certificateChanges {
		p.certificateChanges = count
		p.post(p.settingsDue)
	}
}

// settingsOf are those that a role runs with: new ones are tried when nobody waits for that.
func (p *controller) settingsOf(role postgres.Role, now postgres.Settings) postgres.Settings {
	if p.applied != nil && p.role == role {
		return *p.applied
	}
	return now
}

// refusedText names what is refused, each with its reason.
func refusedText(refused []postgres.Refused) string {
	if len(refused) == 0 {
		return ""
	}
	var all []string
	for _, r := range refused {
		all = append(all, fmt.Sprintf("%s (%s)", r.Setting, r.Reason))
	}
	return "settings that PostgreSQL would not run with are not taken over, correct them or take them back: " +
		strings.Join(all, "; ")
}

// background runs a call on the Controller beside the loop, when nothing else has it; it says whether it does.
func (p *controller) background(ctx context.Context, what string, limit time.Duration, f func(context.Context) error) bool {
	if p.busy {
		return false
	}
	p.busy = true
	call, cancel := p.host.Within(ctx, limit)
	p.cancelBackground = cancel
	p.host.Go(func() {
		defer func() { p.busy = false }()
		defer cancel()
		if err := f(call); err != nil && !errors.Is(call.Err(), context.Canceled) {
			p.log.Warn("could not be brought up to date", "what", what, "error", err)
		}
	})
	return true
}

// lock takes the Controller for what cannot wait: a call that runs aside ends, and is made again later. The
// returned function gives it back.
func (p *controller) lock() (done func()) {
	if p.cancelBackground != nil {
		p.cancelBackground()
	}
	p.host.Await(context.Background(), noTimeout, func() bool {
		return !p.busy
	})
	p.busy = true
	return func() { p.busy = false }
}

const (
	// applyTimeout is enough to find the culprit among many settings. Whoever needs PostgreSQL meanwhile ends it.
	applyTimeout = 30 * time.Second
	// refusedRetryInterval is how often settings are tried that were refused.
	refusedRetryInterval = 30 * time.Second
)

// runsAs is the running server's role, and whom it follows. One that does not answer is what the guard started it as,
// and follows whom its files name.
func (n *Node) runsAs() (postgres.Role, postgres.Upstream) {
	s, p := n.server.Status, n.guard.Postmaster
	switch {
	case s.Answered && s.Role == postgres.RoleReplica && n.server.upstream() == "?":
		return postgres.RoleUnknown, postgres.Upstream{} // not before it is known whom it follows
	case s.Answered:
		return s.Role, n.upstreamOf(n.server.upstream())
	case !p.Running || p.Foreign || errors.Is(s.Err, postgres.ErrNotRunning):
		return postgres.RoleUnknown, postgres.Upstream{}
	case p.Primary:
		return postgres.RolePrimary, postgres.Upstream{}
	}
	return postgres.RoleReplica, postgres.Upstream{Keep: true}
}

// follow re-points the running replica.
func (n *Node) follow(ctx context.Context, member string) error {
	defer n.postgres.lock()()
	call, cancel := n.host.Within(ctx, 2*time.Second)
	defer cancel()
	settings := n.postgres.settingsOf(postgres.RoleReplica, n.config.Settings.For(n.roleName(postgres.RoleReplica)))
	done, err := n.postgres.configure(call, settings, postgres.RoleReplica, n.upstreamOf(member))
	if err != nil {
		return err
	}
	if !done.Changed && !n.walAvailability.nudge() {
		return nil
	}
	n.server.requestRefresh()
	if !done.Changed {
		// A reload also ends the pause that a receiver makes after a failed connection (wal_retrieve_retry_interval).
		return n.postgres.Reload(call)
	}
	n.log.Info("following", "leader", member)
	n.publisher.notify(callbacks.OnReload, n.roleName(postgres.RoleReplica), 0)
	return nil
}

// upstreamOf is where a replica streams from.
func (n *Node) upstreamOf(member string) postgres.Upstream {
	if r := n.lease.Stored(); member == r.Holder && n.failsafe.loadedVoter().bars(r.Stamp()) {
		// Others may act on that nothing is received from it (rule R15), also when this node has heard meanwhile that
		// the record is an old one.
		member = ""
	}
	up := postgres.Upstream{Name: member, Outside: n.roleName(postgres.RoleReplica) == cluster.RoleStandbyLeader}
	if member == "" {
		return up
	}
	up.Host, up.Port = n.config.address(member)
	switch {
	case member == cluster.RemotePrimary:
		up.Slot = n.config.Remote.Slot
	case n.config.Settings.UseSlots:
		up.Slot = cluster.SlotName(n.cfg.Name)
	}
	return up
}
