package api

import (
	"errors"

	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/problem"
)

// ResultHeader is the response header that holds a [Result] as JSON.
const ResultHeader = "Pgregent-Result"

// Result is the outcome of a request for programs. The status code and the body of the response remain Patroni's, which uses
// the same code for a refusal, a failure and a timeout.
type Result struct {
	Code      string            `json:"code"`                // ok, or the class of the error
	Leader    string            `json:"leader,omitempty"`    // the new leader after a switchover or failover
	Detail    string            `json:"detail,omitempty"`    // see Refusal
	Obstacles []problem.Problem `json:"obstacles,omitempty"` // see Refusal
	Warnings  []string          `json:"warnings,omitempty"`  // the changes that a reload has not applied, or the sessions that a switchover has closed
}

// ResultOK is the code of a request that has succeeded.
const ResultOK = "ok"

// resultClasses lists the codes of errors. A class precedes the one that it wraps.
var resultClasses = []struct {
	code  string
	class error
}{
	{"in_progress", ErrInProgress},
	{"outcome_unknown", ErrOutcomeUnknown},
	{"failed", ErrFailed},
	{"invalid", ErrInvalid},
	{"busy", ErrBusy},
	{"conditions_not_met", ErrConditionsNotMet},
	{"rejected", ErrRejected},
	{"dcs_unavailable", ErrUnavailable},
}

// NewResult returns the result of a request that has ended with err. Its code is empty if err has no class.
func NewResult(err error) (r Result) {
	if refusal, ok := errors.AsType[*Refusal](err); ok {
		r.Detail = refusal.Detail
		r.Obstacles = refusal.Obstacles
	}
	for _, c := range resultClasses {
		if r.Code == "" && errors.Is(err, c.class) {
			r.Code = c.code
		}
	}
	return r
}

// Class returns the error that the code stands for, or nil.
func (r Result) Class() error {
	for _, c := range resultClasses {
		if c.code == r.Code {
			return c.class
		}
	}
	return nil
}

// PlanPath is the endpoint that returns a [PlanResponse].
const PlanPath = "/plan"

// PlanResponse is the plan of an operation, or as much of it as was evaluated before its refusal.
type PlanResponse struct {
	Member string         `json:"member"` // the member that has made the plan
	Plan   operation.Plan `json:"plan"`
	// Refusal says why the operation would be refused, and Code is the class of that error. Both are empty if it would not.
	Refusal string `json:"refusal,omitempty"`
	Code    string `json:"code,omitempty"`
}
