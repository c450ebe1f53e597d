package rest

import (
	"errors"
	"net/http"

	"github.com/pgregent/pgregent/dcs"
)

// Errors that classify a [Refusal]. Test for them with errors.Is.
var (
	// ErrInvalid means that the request is malformed. Nothing was changed.
	ErrInvalid = errors.New("invalid request")
	// ErrRejected means that the state of the cluster does not allow the request. Nothing was changed.
	ErrRejected = errors.New("request rejected")
	// ErrUnavailable means that the DCS could not be read or written. Nothing was changed.
	ErrUnavailable = errors.New("DCS unavailable")
	// ErrFailed means that the request was accepted but did not succeed.
	ErrFailed = errors.New("operation failed")
	// ErrOutcomeUnknown means that the request may have taken effect, or may still do so.
	ErrOutcomeUnknown = errors.New("outcome unknown")
)

// Refusal is the error for an administrative request that was rejected or did not complete.
type Refusal struct {
	Text     string // the message that Patroni clients expect
	Conflict bool   // the request conflicts with another one (HTTP 409)
	// Err is or wraps one of the errors above. Nil means ErrRejected.
	Err error
}

// Error returns Text.
func (r *Refusal) Error() string { return r.Text }

// Unwrap returns Err, or ErrRejected if Err is nil.
func (r *Refusal) Unwrap() error {
	if r.Err == nil {
		return ErrRejected
	}
	return r.Err
}

func invalid(text string) error { return &Refusal{Text: text, Err: ErrInvalid} }

// writeError classifies the error of a write to the DCS.
func writeError(err error) error {
	switch {
	case errors.Is(err, dcs.ErrConflict):
		return errors.Join(ErrRejected, err)
	case errors.Is(err, dcs.ErrUnknown):
		return errors.Join(ErrOutcomeUnknown, err)
	}
	return errors.Join(ErrUnavailable, err)
}

// failoverResponse returns Patroni's response to a switchover or failover request that ended with err.
func failoverResponse(err error) *textResponse {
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
