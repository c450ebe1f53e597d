package rest

import (
	"context"
	"net/http"

	"github.com/pgregent/pgregent/internal/pg/pghba"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// HBAReader provides the rules of each version of the member's pg_hba.conf that may be in effect.
type HBAReader interface {
	Rules(ctx context.Context) ([][]pghba.Rule, error)
}

// readHBARules handles api.HBAPath.
func (a *API) readHBARules(x *exchange) *textResponse {
	if a.services.HBA == nil {
		return &textResponse{http.StatusNotImplemented, "this member's controller does not provide pg_hba.conf"}
	}
	versions, err := a.services.HBA.Rules(x.req.Context())
	if err != nil {
		return &textResponse{http.StatusServiceUnavailable, err.Error()}
	}
	return x.writeJSON(api.HBARules{Member: x.report.Name, Versions: versions})
}
