// Package faultydcs is the DCS of package memory with injected faults, for tests. Any number of Stores share one Server,
// and [Faults.Inject] makes the next calls of one or all of them fail. Calls block only under the Hang and DropResponse
// faults.
package faultydcs

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/wire/dcsclient"
)

// Fault is a simulated failure between a Store and its Server.
type Fault int

// The faults that can be injected.
const (
	// Refuse fails the call immediately with ErrRefused, without applying it, like a refused connection.
	Refuse Fault = iota + 1
	// Hang blocks the call, without applying it, until its context is done or Clear is called.
	Hang
	// DropResponse is like Hang, but the call is applied: only the response is lost.
	DropResponse
	// LoseRequest fails the call immediately with dcs.ErrUnknown (ErrLost for reads), without applying it.
	LoseRequest
	// LoseReply applies the call and fails it immediately with dcs.ErrUnknown (ErrLost for reads).
	LoseReply
	// DelayRequest is like LoseRequest, but the request stays in flight until DeliverLate applies it.
	DelayRequest
	// Stale makes Read return the keys as they were when the fault was injected. Other calls are not affected.
	Stale
)

// Errors of injected faults. Unless they are wrapped in dcs.ErrUnknown, the call changed nothing.
var (
	ErrRefused = errors.New("memory: connection refused")
	ErrLost    = errors.New("memory: connection lost")
)

// Faults holds the faults injected into a Store, or into a Server for all its current and future Stores. A Store's own
// faults take precedence.
type Faults struct {
	server      *Server // its mutex guards the other fields
	rules       []faultRule
	releaseHung chan struct{} // closed by Clear to release hanging calls; nil if there are none
}

// faultRule is one injected fault.
type faultRule struct {
	fault          Fault
	remainingCalls int // remaining calls; 0: unlimited
	calls          []dcsclient.Call
	stale          dcs.Snapshot // all keys of the server
}

// takeFault consumes and returns the fault that applies to call, or 0. For Stale it also returns the old keys.
func (f *Faults) takeFault(call dcsclient.Call) (Fault, dcs.Snapshot) {
	for i := range f.rules {
		r := &f.rules[i]
		if len(r.calls) > 0 && !slices.Contains(r.calls, call) {
			continue
		}
		fault, stale := r.fault, r.stale
		if r.remainingCalls > 0 {
			if r.remainingCalls--; r.remainingCalls == 0 {
				f.rules = slices.Delete(f.rules, i, i+1)
			}
		}
		return fault, stale
	}
	return 0, dcs.Snapshot{}
}

// Clear removes all faults. Hanging calls return as if their connection were lost. Late requests stay in flight.
func (f *Faults) Clear() {
	f.server.mu.Lock()
	defer f.server.mu.Unlock()
	f.rules = nil
	if f.releaseHung != nil {
		close(f.releaseHung)
		f.releaseHung = nil
	}
}

// hang releases the mutex while it waits until ctx is done or f is cleared.
func (f *Faults) hang(ctx context.Context) error {
	if f.releaseHung == nil {
		f.releaseHung = make(chan struct{})
	}
	cleared := f.releaseHung
	f.server.mu.Unlock()
	defer f.server.mu.Lock()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-cleared:
		return ErrLost
	}
}

// Inject applies fault to the next count calls of the given kinds, including calls on sessions. A count of 0 means
// until Clear, and no kinds means all kinds. If several faults match a call, the one injected first applies.
func (f *Faults) Inject(fault Fault, count int, calls ...dcsclient.Call) {
	f.server.mu.Lock()
	defer f.server.mu.Unlock()
	r := faultRule{fault: fault, remainingCalls: count, calls: slices.Clone(calls)}
	if fault == Stale {
		r.calls = []dcsclient.Call{dcsclient.CallRead}
		r.stale, _ = f.server.Server.Open("").Read(context.Background()) // a new Store cannot fail
	}
	f.rules = append(f.rules, r)
}

// DeliverLate applies the requests held back by the DelayRequest fault, in order, and returns their number. It also
// works on a closed Store, to simulate requests from a dead client.
func (s *Store) DeliverLate() int {
	s.server.mu.Lock()
	defer s.server.mu.Unlock()
	n := len(s.delayedCalls)
	for _, perform := range s.delayedCalls {
		perform()
	}
	s.delayedCalls = nil
	return n
}

// noResponseError returns the error of a call that got no response.
func noResponseError(call dcsclient.Call, err error) error {
	if call == dcsclient.CallRead || call == dcsclient.CallWatch {
		return err
	}
	return fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
}
