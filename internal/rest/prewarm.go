package rest

import (
	"encoding/json"
	"net/http"

	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/postgres"
)

// maxPrewarmRequestSize leaves room for the base64 encoding of the pages.
const maxPrewarmRequestSize = postgres.MaxHotPagesSize*4/3 + maxRequestSize

// postPrewarm handles POST /prewarm. It responds when the pages are loaded, and stops loading if the leader disconnects.
func (a *API) postPrewarm(x *exchange) *textResponse {
	// Access control exempts requests between members from this check, because they must work during a DCS outage.
	// This one need not.
	if s := x.settings; s.AllowMembers && !s.inAllowlist(x.req.RemoteAddr) &&
		!a.memberHosts.isMemberAddr(x.req.Context(), x.req.RemoteAddr, x.report) {
		return &textResponse{http.StatusForbidden, "Access is denied"}
	}
	select {
	case a.prewarmSem <- struct{}{}:
		defer func() { <-a.prewarmSem }()
	default:
		return &textResponse{http.StatusServiceUnavailable, "too many concurrent prewarm requests"}
	}
	body, rejection := x.readBodyUpTo(maxPrewarmRequestSize, false)
	if rejection != nil {
		return rejection
	}
	var q api.PrewarmRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return badRequest("invalid prewarm request: %v", err)
	}
	if q.Seconds <= 0 {
		return badRequest("seconds: must be positive")
	}
	x.suspendWriteDeadline()
	warmth, err := a.node.Prewarm(x.req.Context(), q)
	x.extendWriteDeadline()
	if err != nil {
		return &textResponse{http.StatusServiceUnavailable, err.Error()}
	}
	return x.writeJSON(warmth)
}
