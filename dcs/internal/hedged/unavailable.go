package hedged

import (
	"context"
	"errors"
	"strings"

	"github.com/pgregent/pgregent/dcs"
)

// Unavailable returns an error with the message of err that also matches dcs.ErrUnavailable.
func Unavailable(err error) error { return unavailableError{err} }

type unavailableError struct{ error }

// Unwrap supports errors.Is and errors.As.
func (e unavailableError) Unwrap() []error { return []error{e.error, dcs.ErrUnavailable} }

// ClassifyOpenError classifies the error of the first request of a backend's Open. Do retries until its deadline unless
// the server rejects the request or every endpoint is misconfigured, so a timeout means that the DCS is unavailable.
func ClassifyOpenError(err error) error {
	// After a power failure, the system clock can be far in the past until it is synchronized. A certificate that is
	// "not yet valid" is therefore a temporary error.
	text := err.Error()
	clockBehind := strings.Contains(text, "not yet valid: current time") && strings.Contains(text, " is before ")
	if clockBehind || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, dcs.ErrUnknown) {
		return Unavailable(err)
	}
	return err
}
