package rest

import (
	"encoding/json"
	"net/http"
)

// serveLargeLeaderRequest serves a request of the leader that carries up to maxPayload bytes in base64. It decodes the
// JSON body into request and calls serve.
func (a *API) serveLargeLeaderRequest(x *exchange, maxPayload int64, request any, serve func() *textResponse) *textResponse {
	// Access control exempts requests between members from this check, because they must work during a DCS outage.
	// These need not.
	if s := x.settings; s.AllowMembers && !s.inAllowlist(x.req.RemoteAddr) &&
		!a.memberHosts.isMemberAddr(x.req.Context(), x.req.RemoteAddr, x.report) {
		return &textResponse{http.StatusForbidden, "Access is denied"}
	}
	select {
	case a.bulkSem <- struct{}{}:
		defer func() { <-a.bulkSem }()
	default:
		return &textResponse{http.StatusServiceUnavailable, "too many concurrent requests"}
	}
	body, rejection := x.readBodyUpTo(maxPayload*4/3+maxRequestSize, false)
	if rejection != nil {
		return rejection
	}
	if err := json.Unmarshal(body, request); err != nil {
		return badRequest("invalid request: %v", err)
	}
	return serve()
}
