package proxy

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// healthInterval is the time between the health checks of a member that refuses the Watcher's credentials.
const healthInterval = time.Second

const primaryCheckPath = "/primary"

// lagBounds are the lags, in bytes, that a standby's health check is asked about. It only says whether the lag is within one.
var lagBounds = []int64{1 << 20, topology.DefaultMaxLag, math.MaxInt32}

// healthChecks holds what the health checks, which need no credentials, have shown of the members that refuse to report the topology.
// The Watcher's mutex guards it.
type healthChecks struct {
	byURL map[string]topology.Member
	// leader is the member that a check has last found to be the primary, while term was the latest that any member had reported.
	leader string
	term   topology.Term
}

// pollHealth follows the role of the member at url for the given time, or until ctx is done. The addresses of servers are not public,
// so it can follow only a member that a snapshot has described.
func (w *Watcher) pollHealth(ctx context.Context, url string, duration time.Duration) {
	for end := time.Now().Add(duration); ctx.Err() == nil && time.Now().Before(end); {
		if m, isKnown := w.memberAt(url); isKnown {
			m.Role, m.Lag = w.checkRole(ctx, url, m.Role)
			w.recordHealth(ctx, m)
		}
		_ = osproc.Sleep(ctx, min(healthInterval, time.Until(end)))
	}
}

// memberAt returns the latest description of the member at url.
func (w *Watcher) memberAt(url string) (topology.Member, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if m, ok := w.health.byURL[url]; ok {
		return m, true
	}
	newest, _ := w.view.Newest()
	for _, m := range append([]topology.Member{newest.Self}, newest.Others...) {
		if m.URL == url && m.Address != "" {
			return m, true
		}
	}
	return topology.Member{}, false
}

// checkRole returns the role of the member at url, and an upper bound of its lag. It needs one request if the role is still last.
func (w *Watcher) checkRole(ctx context.Context, url string, last topology.Role) (topology.Role, int64) {
	if last != topology.RoleStandby && w.client.isHealthy(ctx, url+primaryCheckPath) {
		return topology.RolePrimary, 0
	}
	for _, lag := range lagBounds {
		// A standby that does not stream may not know its lag, and would pass.
		if w.client.isHealthy(ctx, fmt.Sprintf("%s/replica?replication_state=streaming&lag=%d", url, lag)) {
			return topology.RoleStandby, lag
		}
	}
	if last == topology.RoleStandby && w.client.isHealthy(ctx, url+primaryCheckPath) {
		return topology.RolePrimary, 0
	}
	return topology.RoleNone, 0
}

func (w *Watcher) recordHealth(ctx context.Context, m topology.Member) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() == nil {
		w.health.byURL[m.URL] = m
		w.publish(w.view.Routes(), w.state.CACertificates)
	}
}

// confirmPrimary repeats the health check of the primary at url, and withdraws the primary if it fails. It is called after a dial,
// because a switchover can make the server a standby between two polls. A connection that precedes a successful check leads to a
// primary, or has ended with its postmaster.
func (w *Watcher) confirmPrimary(ctx context.Context, url string) bool {
	if w.client.isHealthy(ctx, url+primaryCheckPath) {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m, ok := w.health.byURL[url]; ok && ctx.Err() == nil {
		m.Role = topology.RoleNone
		w.health.byURL[url] = m
		w.publish(w.view.Routes(), w.state.CACertificates)
	}
	return false
}

// verifiedRoutes removes the servers from r whose roles may have changed unnoticed, and adds those that pass a health check. checkURL is
// set if only a health check has named the primary. The caller holds w.mu.
func (w *Watcher) verifiedRoutes(r topology.Routes) (_ topology.Routes, checkURL string) {
	streams := w.view.Current()
	// A member that can reach neither the primary nor the DCS does not learn of a new leader.
	hasInformant := slices.ContainsFunc(streams, func(s topology.Snapshot) bool {
		return s.Term.Equal(r.Term) && s.Self.Lag != topology.UnknownLag
	})
	isUnverified := func(m topology.Member) bool {
		_, isChecked := w.health.byURL[m.URL]
		hasStream := slices.ContainsFunc(streams, func(s topology.Snapshot) bool { return s.Self.Name == m.Name })
		return isChecked || !hasStream && !hasInformant
	}
	if isUnverified(r.Primary) {
		r.Primary = topology.Member{}
	}
	r.Standbys = slices.DeleteFunc(r.Standbys, isUnverified)

	var primaries []topology.Member
	for _, m := range w.health.byURL {
		switch m.Role {
		case topology.RolePrimary:
			primaries = append(primaries, m)
		case topology.RoleStandby:
			r.Standbys = append(r.Standbys, m)
		}
	}
	slices.SortFunc(r.Standbys, func(a, b topology.Member) int { return strings.Compare(a.Name, b.Name) })
	// A health check has no term, so it cannot show which of two claims is the later one.
	if len(primaries) == 1 && r.Primary.Name == "" && !r.Cutover {
		r.Primary, checkURL = primaries[0], primaries[0].URL
		w.health.leader = r.Primary.Name
		w.health.term = r.Term
	}
	if r.Primary.Name != "" && checkURL == "" {
		w.health.leader = ""
	}
	if leader := w.health.leader; leader != "" && leader != r.Term.Leader && w.health.term.Equal(r.Term) {
		r.Term = topology.Term{Incarnations: []string{"unreported leadership of " + leader}, Epoch: r.Term.Epoch, Leader: leader}
	}
	return r, checkURL
}
