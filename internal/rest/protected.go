package rest

import (
	"net/http"

	"github.com/pgregent/pgregent/internal/protected"
)

var noProtectedSettings = &textResponse{http.StatusNotImplemented, "this member does not keep protected settings"}

// postProtectedExchange handles protected.ExchangePath.
func (a *API) postProtectedExchange(x *exchange) *textResponse {
	if a.services.Protected == nil {
		return noProtectedSettings
	}
	body, rejection := x.readBodyUpTo(protected.MaxSealedSize, false)
	if rejection != nil {
		return rejection
	}
	sealed, err := a.services.Protected.Exchange(body)
	if err != nil {
		return &textResponse{http.StatusConflict, err.Error()}
	}
	return x.writeResponse(http.StatusOK, "application/json", sealed)
}
