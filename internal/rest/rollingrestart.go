package rest

import (
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/humanize"
	"github.com/pgregent/pgregent/internal/pyvalue"
)

// RollingRestartPath is the path of the endpoints for rolling restarts.
const RollingRestartPath = "/rolling-restart"

func rollingRestartEndpoints() []Endpoint {
	return []Endpoint{
		{Method: "GET", Path: RollingRestartPath, Extension: true, Codes: "200 404 502", serve: (*API).getRollingRestart,
			Description: "The progress of the current rolling restart, or the outcome of the last one."},
		{Method: "POST", Path: RollingRestartPath, Role: RoleOperator, Extension: true, Codes: "200 202 409 412 422 503",
			serve: (*API).postRollingRestart, Body: "schedule, restart_pending, allow_degraded, timeout, dry_run; optional",
			Description: "Starts or schedules a restart of all members, one at a time, and returns its steps without waiting for them."},
		{Method: "DELETE", Path: RollingRestartPath, Role: RoleOperator, Extension: true, Codes: "200 404 503",
			serve: (*API).deleteRollingRestart, Description: "Cancels the rolling restart, or dismisses a failed one."},
	}
}

func (a *API) getRollingRestart(x *exchange) *textResponse {
	c, rejection := a.readCluster(x, http.StatusBadGateway)
	if rejection != nil {
		return rejection
	}
	if c.RollingRestart.State == "" {
		return &textResponse{http.StatusNotFound, "no rolling restart has been requested"}
	}
	return x.writeJSON(api.NewRollingRestartStatus(c, c.RollingRestart))
}

func (a *API) postRollingRestart(x *exchange) *textResponse {
	m, rejection := x.readJSONObject(true)
	if rejection != nil {
		return rejection
	}
	q, rejection := parseRollingRestart(m, x.now)
	if rejection != nil {
		return rejection
	}
	x.auditDetails = m
	q.Author = x.author()
	ctx, cancel := context.WithTimeout(x.req.Context(), dcsTimeout)
	defer cancel()
	status, err := a.node.StartRollingRestart(ctx, q)
	if err != nil {
		return failoverErrorResponse(err)
	}
	if q.DryRun {
		return x.writeJSON(status)
	}
	b, err := marshalJSON(status)
	if err != nil {
		return encodingError(err)
	}
	return x.writeResponse(http.StatusAccepted, "application/json", b)
}

// parseRollingRestart rejects every unknown field, because a filter of POST /restart would otherwise be ignored.
func parseRollingRestart(m map[string]any, now time.Time) (q api.RollingRestartRequest, rejection *textResponse) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if !slices.Contains([]string{"schedule", "restart_pending", "allow_degraded", "timeout", "dry_run"}, k) {
			return q, badRequest("%s: unknown field; expected schedule, restart_pending, allow_degraded, timeout or dry_run", humanize.QuoteInput(k))
		}
	}
	in := fieldReader{values: m}
	at := in.firstString("schedule")
	q.Pending = in.anyTrue("restart_pending")
	q.AllowDegraded = in.anyTrue("allow_degraded")
	q.DryRun = in.anyTrue("dry_run")
	if in.rejection != nil {
		return q, in.rejection
	}
	if v := m["timeout"]; v != nil {
		seconds, ok := pyvalue.ParseSeconds(v)
		if !ok || seconds <= 0 || seconds > math.MaxInt32 {
			return q, badRequest("timeout: must be a positive number of seconds")
		}
		q.Timeout = time.Duration(seconds) * time.Second
	}
	if m["schedule"] != nil {
		q.At, rejection = parseSchedule(at, "restart", now)
	}
	return q, rejection
}

func (a *API) deleteRollingRestart(x *exchange) *textResponse {
	ctx, cancel := context.WithTimeout(x.req.Context(), dcsTimeout)
	defer cancel()
	switch existed, err := a.node.CancelRollingRestart(ctx); {
	case err != nil:
		return failoverErrorResponse(err)
	case !existed:
		return &textResponse{http.StatusNotFound, "no rolling restart is scheduled or in progress"}
	}
	return &textResponse{http.StatusOK, "rolling restart canceled"}
}
