package rest

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// postFailover handles POST /switchover and POST /failover.
func (a *API) postFailover(x *exchange, kind ops.LeaderChangeKind) *textResponse {
	m, rejection := x.readJSONObject(false)
	if rejection != nil {
		return rejection
	}
	f, rejection := parseFailover(m, a.isPaused(x), kind, x.now)
	if rejection != nil {
		return rejection
	}
	if f.Leader != "" {
		kind = ops.Switchover // even if the request was sent to /failover
	}
	x.auditDetails = f.Fields()
	x.suspendWriteDeadline()
	leader, err := ops.ChangeLeader(x.req.Context(), a.node, kind, f)
	x.extendWriteDeadline()
	done := "Switched over"
	if kind == ops.Failover {
		done = "Failed over"
	}
	x.setResult(api.Result{Code: api.ResultOK, Leader: leader, Warnings: x.report.Proxies.UnmovedSince(x.now)})
	switch {
	case err != nil:
		return x.refuse(err)
	case !f.ScheduledAt.IsZero():
		return &textResponse{http.StatusAccepted, "Switchover scheduled"}
	case f.Candidate != "" && leader != f.Candidate:
		return &textResponse{http.StatusOK, fmt.Sprintf("%s to %q instead of %q", done, leader, f.Candidate)}
	}
	return &textResponse{http.StatusOK, fmt.Sprintf("Successfully %s to %q", strings.ToLower(done), leader)}
}

// isPaused reports whether the cluster is paused. Like Patroni, it reads the DCS, because a script's request can follow its pause or
// resume before the HA loop has noticed that. During a DCS outage, it returns the last known state.
func (a *API) isPaused(x *exchange) bool {
	if x.report.ClusterFresh {
		if s, err := ops.Read(x.req.Context(), a.node); err == nil {
			return s.Config.Pause
		}
	}
	return x.report.Paused
}

// parseFailover parses the request and validates it in the same order as Patroni.
func parseFailover(m map[string]any, paused bool, kind ops.LeaderChangeKind, now time.Time) (f cluster.Failover, rejection *textResponse) {
	in := fieldReader{values: m}
	f.Leader, f.Candidate = in.firstString("leader"), in.firstString("candidate", "member")
	if f.Candidate == "" {
		f.Site = in.firstString("site")
	}
	at := in.firstString("scheduled_at")
	f.AllowDegraded = in.anyTrue("allow_degraded")
	f.AllowCollationChange = in.anyTrue("allow_collation_change")
	f.AcceptDataLoss = in.anyTrue("accept_data_loss")
	f.Accept = in.stringList("accept")
	if in.anyTrue("dry_run") { // To ignore it like other unknown fields would carry the operation out.
		in.reject("dry_run", "is not supported here; use GET "+api.PlanPath)
	}
	if in.rejection != nil {
		return f, in.rejection
	}
	if at != "" {
		if f.ScheduledAt, rejection = parseSchedule(at, "switchover", now); rejection != nil {
			f.ScheduledAt = now // Patroni first reports a request that may not be scheduled at all.
		}
	}
	if err := ops.ValidateLeaderChange(kind, f, paused, now); err != nil {
		rejection = failoverErrorResponse(err)
	}
	return f, cmp.Or(rejection, rejectMisspelledField(m, fieldNames[switchoverBody]()...))
}

// deleteSwitchover handles DELETE /switchover.
func (a *API) deleteSwitchover(x *exchange) *textResponse {
	request, outcome, err := ops.CancelSwitchover(x.req.Context(), a.node)
	if request.Requested() {
		x.auditDetails = request.Fields()
	}
	switch {
	case err != nil:
		return x.refuse(err)
	case outcome == ops.PreparationCanceled:
		return &textResponse{http.StatusOK, "switchover canceled"}
	case outcome == ops.ScheduleDeleted:
		return &textResponse{http.StatusOK, "scheduled switchover deleted"}
	}
	return &textResponse{http.StatusNotFound, "no switchover is scheduled"}
}
