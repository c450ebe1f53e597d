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
	"github.com/pgregent/pgregent/ha/cluster"
)

// failover handles POST /switchover and POST /failover. It validates the request, writes the `failover` key and waits
// until the DCS shows the outcome.
func (a *API) failover(x *exchange, action string) *textResponse {
	m, rejection := x.object(false)
	if rejection != nil {
		return rejection
	}
	f, action, rejection := parseFailover(m, x.report, action, x.now)
	if rejection != nil {
		return rejection
	}
	x.auditDetails = failoverView(f)
	c, rejection := a.readCluster(x, http.StatusServiceUnavailable)
	if rejection != nil {
		return rejection
	}
	if f.ScheduledAt.IsZero() {
		if text := a.whyImpossible(x.req.Context(), c, f, action); text != "" {
			return &textResponse{http.StatusPreconditionFailed, text}
		}
	} else if f.Leader != c.Leader.Name { // The leader would discard the request at once.
		return &textResponse{http.StatusPreconditionFailed, "leader name does not match"}
	}
	if rejection := a.writeFailover(x, f, nil); rejection != nil {
		return rejection
	}
	if !f.ScheduledAt.IsZero() {
		return &textResponse{http.StatusAccepted, capitalize(action) + " scheduled"}
	}
	defer x.extendWriteDeadline()
	return a.awaitFailover(x.req.Context(), x.report, c.Leader.Name, f.Candidate, action)
}

// readCluster reads the DCS. The argument failed is the status code for a failed read.
func (a *API) readCluster(x *exchange, failed int) (cluster.Cluster, *textResponse) {
	ctx, cancel := context.WithTimeout(x.req.Context(), storeTimeout)
	defer cancel()
	c, err := a.node.ReadCluster(ctx)
	if err != nil {
		return c, &textResponse{failed, "the store does not answer: " + err.Error()}
	}
	return c, nil
}

func (a *API) writeFailover(x *exchange, f cluster.Failover, version *uint64) *textResponse {
	ctx, cancel := context.WithTimeout(x.req.Context(), storeTimeout)
	defer cancel()
	err := a.node.WriteFailover(ctx, f, version)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dcs.ErrConflict):
		return &textResponse{http.StatusConflict, "the switchover was changed by somebody else"}
	}
	return &textResponse{http.StatusServiceUnavailable, "failed to write failover key into DCS: " + err.Error()}
}

func failoverView(f cluster.Failover) map[string]string {
	m := map[string]string{"leader": f.Leader, "candidate": f.Candidate}
	if !f.ScheduledAt.IsZero() {
		m["scheduled_at"] = cluster.ISOFormat(f.ScheduledAt)
	}
	maps.DeleteFunc(m, func(_, v string) bool { return v == "" })
	return m
}

func capitalize(s string) string { return strings.ToUpper(s[:1]) + s[1:] }

// parseFailover parses the request and validates it in the same order as Patroni.
func parseFailover(m map[string]any, r *Report, action string, now time.Time) (f cluster.Failover, as string,
	rejection *textResponse) {
	in := fields{m: m}
	f.Leader, f.Candidate = in.text("leader"), in.text("candidate", "member")
	at := in.text("scheduled_at")
	switch {
	case in.rejection != nil:
		return f, action, in.rejection
	case action == "failover" && f.Candidate == "":
		return f, action, badRequest("Failover could be performed only to a specific candidate")
	case action == "switchover" && f.Leader == "":
		return f, action, badRequest("Switchover could be performed only from a specific leader")
	case at != "" && action == "failover":
		return f, action, badRequest("Failover can't be scheduled")
	case at != "" && r.Paused:
		return f, action, badRequest("Can't schedule switchover in the paused state")
	}
	if at != "" {
		if f.ScheduledAt, rejection = parseSchedule(at, "switchover", now); rejection != nil {
			return f, action, rejection
		}
	}
	switch {
	case r.Paused && f.Candidate == "":
		return f, action, badRequest("Switchover is possible only to a specific candidate in a paused state")
	case f.Leader != "" && f.Leader == f.Candidate:
		return f, action, badRequest("Switchover target and source are the same")
	case f.Leader != "":
		action = "switchover" // even if the request was sent to /failover
	}
	return f, action, rejectMisspelled(m, "leader", "candidate", "member", "scheduled_at")
}

// whyImpossible returns why the request cannot succeed now, or "" if it may.
func (a *API) whyImpossible(ctx context.Context, c cluster.Cluster, f cluster.Failover, action string) string {
	if f.Leader != "" && f.Leader != c.Leader.Name {
		return "leader name does not match"
	}
	priority := c.Config.SynchronousMode == "on"
	if f.Candidate != "" && action == "switchover" && priority && !c.Sync.Votes(f.Candidate) {
		return "candidate name does not match with sync_standby"
	}
	var ask []cluster.Member
	for _, m := range c.Members {
		asked := m.Name != c.Leader.Name && m.APIURL != ""
		if f.Candidate != "" {
			asked = m.Name == f.Candidate
		} else if priority {
			asked = c.Sync.Votes(m.Name)
		}
		if asked {
			ask = append(ask, m)
		}
	}
	switch {
	case len(ask) > 0:
	case f.Candidate != "":
		return "candidate does not exists"
	case priority:
		return action + " is not possible: can not find sync_standby"
	default:
		return action + " is not possible: cluster does not have members except leader"
	}
	if f.Candidate != "" && f.Candidate == c.Leader.Name {
		return "" // Patroni accepts a failover to the current leader and reports its failure later
	}
	if c.Leader.Name == "" && c.Config.FailsafeMode {
		if why := MissingVotes(c, f.Candidate, a.node.Ask(ctx, c.Known(true))); why != "" {
			return action + " is not possible: " + why
		}
	}
	var why []string
	for _, p := range Promotable(c, f, a.node.Ask(ctx, ask)) {
		if p.May || p.Soon { // the leader waits briefly for a candidate that is almost ready
			return ""
		}
		why = append(why, p.Name+": "+p.Why)
	}
	return action + " is not possible: no good candidates have been found (" + strings.Join(why, "; ") + ")"
}

// awaitFailover waits until the DCS shows a new leader that accepts writes (or a new standby leader), or until the
// request is discarded.
func (a *API) awaitFailover(ctx context.Context, r *Report, old, candidate, action string) *textResponse {
	limit := 2 * max(10*time.Second, r.LoopWait)
	if old == "" { // The candidate may have to wait for the lease to expire.
		limit = max(limit, min(r.TTL+10*time.Second, time.Minute))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	did := map[string]string{"switchover": "switched over", "failover": "failed over"}[action]
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for yet := ""; ; {
		c, err := a.node.ReadCluster(ctx)
		now := c.Leader.Name
		moved := err == nil && now != "" && now != old
		switch {
		case err != nil:
		case moved && !promoted(c):
			yet = ": " + now + " leads, and does not take writes yet"
		case moved && (candidate == "" || now == candidate):
			return &textResponse{http.StatusOK, fmt.Sprintf("Successfully %s to %q", did, now)}
		case moved:
			return &textResponse{http.StatusOK, fmt.Sprintf("%s to %q instead of %q", capitalize(did), now, candidate)}
		case !c.Failover.Requested() && (now == old || c.Failover.Refused != ""):
			text := capitalize(action) + " failed"
			if why := c.Failover.Refused; why != "" {
				text += ": " + why
			}
			return &textResponse{http.StatusServiceUnavailable, text}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return &textResponse{http.StatusServiceUnavailable,
				fmt.Sprintf("%s status unknown after %d seconds; operation may still be in progress%s",
					capitalize(action), int(limit.Seconds()), yet)}
		}
	}
}

// promoted reports whether the leader's PostgreSQL is running as primary or standby leader.
func promoted(c cluster.Cluster) bool {
	m, _ := c.Member(c.Leader.Name)
	return m.State == cluster.StateRunning && (m.Role == cluster.RolePrimary || m.Role == cluster.RoleStandbyLeader)
}

// deleteSwitchover handles DELETE /switchover.
func (a *API) deleteSwitchover(x *exchange) *textResponse {
	c, rejection := a.readCluster(x, http.StatusServiceUnavailable)
	if rejection != nil {
		return rejection
	}
	if !c.Failover.Requested() || c.Failover.ScheduledAt.IsZero() {
		return &textResponse{http.StatusNotFound, "no switchover is scheduled"}
	}
	x.auditDetails = failoverView(c.Failover)
	if rejection := a.writeFailover(x, cluster.Failover{}, &c.Failover.Version); rejection != nil {
		return rejection
	}
	return &textResponse{http.StatusOK, "scheduled switchover deleted"}
}
