package rest

import (
	"errors"
	"net/http"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// failoverErrorResponse returns Patroni's response to a switchover or failover request that ended with err.
func failoverErrorResponse(err error) *textResponse {
	var refusal *api.Refusal
	code := http.StatusServiceUnavailable
	switch {
	case errors.As(err, &refusal) && refusal.Conflict:
		code = http.StatusConflict
	case errors.Is(err, api.ErrInvalid):
		code = http.StatusBadRequest
	case errors.Is(err, api.ErrRejected):
		code = http.StatusPreconditionFailed
	}
	return &textResponse{code, err.Error()}
}

// writeResult responds with the error of an operation, or else with the status code and its result as JSON.
func (x *exchange) writeResult(code int, result any, err error) *textResponse {
	if err != nil {
		return failoverErrorResponse(err)
	}
	return x.writeJSONWithCode(code, result)
}
