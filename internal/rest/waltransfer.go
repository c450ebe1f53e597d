package rest

import (
	"net/http"

	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/postgres/wal"
)

// postWAL handles POST /wal. It responds when the standby's position includes the WAL.
func (a *API) postWAL(x *exchange) *textResponse {
	var q api.WALTransfer
	return a.serveLargeLeaderRequest(x, wal.MaxTransfer, &q, func() *textResponse {
		if err := a.node.AppendWAL(x.req.Context(), q); err != nil {
			return &textResponse{http.StatusServiceUnavailable, err.Error()}
		}
		return &textResponse{http.StatusOK, "appended"}
	})
}
