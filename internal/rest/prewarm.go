package rest

import (
	"net/http"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// postPrewarm handles POST /prewarm. It responds when the pages are loaded, and stops loading if the leader disconnects.
func (a *API) postPrewarm(x *exchange) *textResponse {
	var q api.PrewarmRequest
	return a.serveLargeLeaderRequest(x, feature.MaxHotPagesSize, &q, func() *textResponse {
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
	})
}
