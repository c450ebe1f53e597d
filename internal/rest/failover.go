package rest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/ops"
)

// Switchover runs the code of POST /switchover on n without access control. It validates f, writes it to the DCS, and
// returns the name of the new leader once that member accepts writes. A scheduled switchover returns an empty name as
// soon as it is stored. The error is a *Refusal.
func Switchover(ctx context.Context, n Node, f cluster.Failover) (leader string, err error) {
	return validateAndMoveLeader(ctx, n, f, "switchover")
}

// Failover is like [Switchover] but runs the code of POST /failover.
func Failover(ctx context.Context, n Node, candidate string) (leader string, err error) {
	return validateAndMoveLeader(ctx, n, cluster.Failover{Candidate: candidate}, "failover")
}

func validateAndMoveLeader(ctx context.Context, n Node, f cluster.Failover, action string) (leader string, err error) {
	paused, scheduled := n.Report().Paused, !f.ScheduledAt.IsZero()
	if err := validateFailoverAction(f, action, scheduled, paused); err != nil {
		return "", err
	}
	if scheduled && f.ScheduledAt.Before(time.Now()) {
		return "", invalidRequestError("Cannot schedule switchover in the past")
	}
	if err := validateCandidate(f, paused); err != nil {
		return "", err
	}
	return moveLeader(ctx, n, f, action)
}

// postFailover handles POST /switchover and POST /failover.
func (a *API) postFailover(x *exchange, action string) *textResponse {
	m, rejection := x.readJSONObject(false)
	if rejection != nil {
		return rejection
	}
	f, rejection := parseFailover(m, x.report, action, x.now)
	if rejection != nil {
		return rejection
	}
	if f.Leader != "" {
		action = "switchover" // even if the request was sent to /failover
	}
	x.auditDetails = failoverAuditDetails(f)
	x.suspendWriteDeadline()
	leader, err := moveLeader(x.req.Context(), a.node, f, action)
	x.extendWriteDeadline()
	done := map[string]string{"switchover": "switched over", "failover": "failed over"}[action]
	switch {
	case err != nil:
		return failoverErrorResponse(err)
	case !f.ScheduledAt.IsZero():
		return &textResponse{http.StatusAccepted, capitalize(action) + " scheduled"}
	case f.Candidate != "" && leader != f.Candidate:
		return &textResponse{http.StatusOK, fmt.Sprintf("%s to %q instead of %q", capitalize(done), leader, f.Candidate)}
	}
	return &textResponse{http.StatusOK, fmt.Sprintf("Successfully %s to %q", done, leader)}
}

// moveLeader checks a valid request against the state of the cluster and writes the `failover` key. Unless the request
// is scheduled, it waits until the DCS shows the outcome.
func moveLeader(ctx context.Context, n Node, f cluster.Failover, action string) (leader string, err error) {
	if members, ok := n.(comparer); ok && action == "switchover" {
		members.RefreshComparisons(ctx, f.Candidate)
	}
	c, err := readCluster(ctx, n)
	if err != nil {
		return "", err
	}
	if f.Site != "" && len(c.MembersInSite(f.Site)) == 0 {
		return "", &Refusal{Text: action + " is not possible: can not find members in site " + f.Site}
	}
	if f.Site != "" && c.LeaderIgnoresSites() {
		return "", &Refusal{Text: action + " is not possible: the leader runs Patroni without a site; name a candidate"}
	}
	scheduled := !f.ScheduledAt.IsZero()
	if !scheduled {
		if text := whyFailoverImpossible(ctx, n, c, f, action); text != "" {
			return "", &Refusal{Text: text}
		}
	} else if f.Leader != c.Leader.Name { // The leader would discard the request at once.
		return "", &Refusal{Text: "leader name does not match"}
	}
	err = writeFailover(ctx, n, f, nil)
	if err == nil && !scheduled {
		leader, err = awaitFailover(ctx, n, f, c.Leader.Name, action)
	}
	// A caller that merely stops waiting does not cancel its request.
	hasGivenUp := errors.Is(err, ErrOutcomeUnknown) && ctx.Err() == nil
	if hasGivenUp && withdrawFailover(ctx, n, c, f) {
		// The outcome stays unknown, because a member may have read the request just before.
		return "", &Refusal{Text: err.Error() + ": " + WithdrawnText, Err: err}
	}
	return leader, err
}

func readCluster(ctx context.Context, n Node) (cluster.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	c, err := n.ReadCluster(ctx)
	if err != nil {
		return c, &Refusal{Text: "failed to read from DCS: " + err.Error(), Err: errors.Join(ErrUnavailable, err)}
	}
	return c, nil
}

// readCluster reads the DCS. The argument failed is the status code for a failed read.
func (a *API) readCluster(x *exchange, failed int) (cluster.Cluster, *textResponse) {
	c, err := readCluster(x.req.Context(), a.node)
	if err != nil {
		return c, &textResponse{failed, err.Error()}
	}
	return c, nil
}

func writeFailover(ctx context.Context, n Node, f cluster.Failover, version *uint64) error {
	ctx, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	err := n.WriteFailover(ctx, f, version)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dcs.ErrConflict):
		return &Refusal{Text: "the switchover request was modified concurrently; try again", Conflict: true, Err: ops.ClassifyWriteError(err)}
	}
	return &Refusal{Text: "failed to write failover key into DCS: " + err.Error(), Err: ops.ClassifyWriteError(err)}
}

func failoverAuditDetails(f cluster.Failover) map[string]string {
	m := map[string]string{"leader": f.Leader, "candidate": f.Candidate, "site": f.Site}
	if !f.ScheduledAt.IsZero() {
		m["scheduled_at"] = cluster.ISOFormat(f.ScheduledAt)
	}
	if f.AllowDegraded {
		m["allow_degraded"] = "true"
	}
	maps.DeleteFunc(m, func(_, v string) bool { return v == "" })
	return m
}

func capitalize(s string) string { return strings.ToUpper(s[:1]) + s[1:] }

// parseFailover parses the request and validates it in the same order as Patroni.
func parseFailover(m map[string]any, r *Report, action string, now time.Time) (f cluster.Failover, rejection *textResponse) {
	in := fieldReader{values: m}
	f.Leader, f.Candidate = in.firstString("leader"), in.firstString("candidate", "member")
	if f.Candidate == "" {
		f.Site = in.firstString("site")
	}
	at := in.firstString("scheduled_at")
	f.AllowDegraded = in.anyTrue("allow_degraded")
	if in.rejection != nil {
		return f, in.rejection
	}
	if err := validateFailoverAction(f, action, at != "", r.Paused); err != nil {
		return f, failoverErrorResponse(err)
	}
	if at != "" {
		if f.ScheduledAt, rejection = parseSchedule(at, "switchover", now); rejection != nil {
			return f, rejection
		}
	}
	if err := validateCandidate(f, r.Paused); err != nil {
		return f, failoverErrorResponse(err)
	}
	return f, rejectMisspelledField(m, "leader", "candidate", "member", "site", "scheduled_at", "allow_degraded")
}

// validateFailoverAction checks that f names the member that the action needs, and that the action can be scheduled.
func validateFailoverAction(f cluster.Failover, action string, scheduled, paused bool) error {
	switch {
	case action == "failover" && f.Candidate == "":
		return invalidRequestError("Failover could be performed only to a specific candidate")
	case action == "switchover" && f.Leader == "":
		return invalidRequestError("Switchover could be performed only from a specific leader")
	case scheduled && action == "failover":
		return invalidRequestError("Failover can't be scheduled")
	case scheduled && paused:
		return invalidRequestError("Can't schedule switchover in the paused state")
	}
	return nil
}

func validateCandidate(f cluster.Failover, paused bool) error {
	switch {
	case paused && f.Candidate == "":
		return invalidRequestError("Switchover is possible only to a specific candidate in a paused state")
	case f.Leader != "" && f.Leader == f.Candidate:
		return invalidRequestError("Switchover target and source are the same")
	}
	return nil
}

// whyFailoverImpossible returns why the request cannot succeed now, or "" if it may.
func whyFailoverImpossible(ctx context.Context, n Node, c cluster.Cluster, f cluster.Failover, action string) string {
	if f.Leader != "" && f.Leader != c.Leader.Name {
		return "leader name does not match"
	}
	priority := c.Config.SynchronousMode == "on"
	if f.Candidate != "" && action == "switchover" && priority && !c.Sync.IsVoter(f.Candidate) {
		return "candidate name does not match with sync_standby"
	}
	var ask []cluster.Member
	for _, m := range c.Members {
		asked := m.Name != c.Leader.Name && m.APIURL != ""
		if f.Candidate != "" {
			asked = m.Name == f.Candidate
		} else if priority {
			asked = c.Sync.IsVoter(m.Name)
		}
		if asked && (f.Site == "" || m.Site == f.Site) {
			ask = append(ask, m)
		}
	}
	switch {
	case len(ask) > 0:
	case f.Candidate != "":
		return "candidate does not exists"
	case priority:
		return action + " is not possible: can not find sync_standby"
	case f.Site != "":
		return action + " is not possible: site " + f.Site + " does not have members except leader"
	default:
		return action + " is not possible: cluster does not have members except leader"
	}
	if f.Candidate != "" && f.Candidate == c.Leader.Name {
		return "" // Patroni accepts a failover to the current leader and reports its failure later
	}
	if _, hasLeader := c.Member(c.Leader.Name); !hasLeader {
		if why := WhyNotReplaceLeader(c, f.Candidate, n.Ask(ctx, c.KnownMembers(c.Config.FailsafeMode))); why != "" {
			return action + " is not possible: " + why
		}
	}
	var why []string
	for _, p := range EvaluateCandidates(c, f, n.Ask(ctx, ask)) {
		if p.Eligible || p.Transient { // the leader waits briefly for a candidate that is almost ready
			return ""
		}
		why = append(why, p.Name+": "+p.Why)
	}
	return action + " is not possible: no good candidates have been found (" + strings.Join(why, "; ") + ")"
}

// Times between reads of the DCS while a client waits for a new leader.
const (
	failoverPollInterval    = 50 * time.Millisecond
	preparationPollInterval = 500 * time.Millisecond // a preparation can take minutes
)

// awaitFailover waits until the DCS shows a new leader that accepts writes (or a new standby leader), or until the
// request is discarded. It returns the new leader. Its timeout does not run while the old leader reports that it is
// preparing or shutting down, both of which are limited.
func awaitFailover(ctx context.Context, n Node, f cluster.Failover, old, action string) (leader string, err error) {
	r := n.Report()
	limit := 2 * max(10*time.Second, r.LoopWait)
	if old == "" { // The candidate may have to wait for the lease to expire.
		limit = max(limit, min(r.TTL+10*time.Second, time.Minute))
	}
	began := time.Now()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	for lastState := ""; ; {
		interval := failoverPollInterval
		c, err := n.ReadCluster(ctx)
		now := c.Leader.Name
		moved := err == nil && now != "" && now != old
		switch {
		case err != nil:
		case moved && !LeaderIsPromoted(c):
			lastState = ": " + now + " is the leader but does not accept writes yet"
		case moved:
			return now, nil
		case !c.Failover.Requested() && (now == old || c.Failover.Refused != ""):
			text := capitalize(action) + " failed"
			if why := c.Failover.Refused; why != "" {
				text += ": " + why
			}
			return "", &Refusal{Text: text, Err: ErrFailed}
		default:
			m, _ := c.Member(old)
			// A request is not withdrawn while its candidate may still be waiting for the lease to expire.
			awaitsLease := CanWithdraw(c, f, old) && time.Since(began)+limit < r.TTL+10*time.Second
			if m.IsPreparingOrStopping() || awaitsLease {
				timeout.Reset(limit)
			}
			if m.Preparing != "" {
				interval = preparationPollInterval
			}
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			text := fmt.Sprintf("%s status unknown after %d seconds; operation may still be in progress%s",
				capitalize(action), int(time.Since(began).Seconds()), lastState)
			return "", &Refusal{Text: text, Err: errors.Join(ErrOutcomeUnknown, context.Cause(ctx))}
		}
	}
}

// LeaderIsPromoted reports whether the leader's PostgreSQL is running as primary or standby leader.
func LeaderIsPromoted(c cluster.Cluster) bool {
	m, _ := c.Member(c.Leader.Name)
	return m.State == cluster.StateRunning && (m.Role == cluster.RolePrimary || m.Role == cluster.RoleStandbyLeader)
}

// deleteSwitchover handles DELETE /switchover.
func (a *API) deleteSwitchover(x *exchange) *textResponse {
	c, rejection := a.readCluster(x, http.StatusServiceUnavailable)
	if rejection != nil {
		return rejection
	}
	if c.Failover.Requested() {
		x.auditDetails = failoverAuditDetails(c.Failover)
	}
	// Only the leader can tell whether it is still early enough.
	if a.node.CancelSwitchover() {
		return &textResponse{http.StatusOK, "switchover canceled"}
	}
	if !c.Failover.Requested() || c.Failover.ScheduledAt.IsZero() {
		return &textResponse{http.StatusNotFound, "no switchover is scheduled"}
	}
	if err := writeFailover(x.req.Context(), a.node, cluster.Failover{}, &c.Failover.Version); err != nil {
		return failoverErrorResponse(err)
	}
	return &textResponse{http.StatusOK, "scheduled switchover deleted"}
}
