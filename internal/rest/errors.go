package rest

import (
	"errors"
	"net/http"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// Errors that classify a [Refusal], and the error of [Client.Status] for a response without a status. Package api
// documents them.
var (
	ErrInvalid     = api.ErrInvalid
	ErrRejected    = api.ErrRejected
	ErrUnavailable = api.ErrUnavailable
	ErrNoStatus    = api.ErrNoStatus
)

// failoverErrorResponse returns Patroni's response to a switchover or failover request that ended with err.
func failoverErrorResponse(err error) *textResponse {
	var refusal *Refusal
	code := http.StatusServiceUnavailable
	switch {
	case errors.As(err, &refusal) && refusal.Conflict:
		code = http.StatusConflict
	case errors.Is(err, ErrInvalid):
		code = http.StatusBadRequest
	case errors.Is(err, ErrRejected):
		code = http.StatusPreconditionFailed
	}
	return &textResponse{code, err.Error()}
}
