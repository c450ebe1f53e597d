package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// Operator is the process that runs a [MemberRemoval], a [DCSMove] or a [DCSRecovery]. Unlike other operations, these
// take their steps in that process and not in the HA loop, and the process can be killed at any step. Each step therefore
// follows from the state of the cluster and of the machine, so that running the operation again continues it.
//
// These operations read no clock, file or network except through their interfaces, so the simulator runs the same code.
type Operator struct {
	Host   Host
	Author string // identifies the operator in the records that the operation writes
	// Progress, if not nil, receives one line for each step that is worth reporting.
	Progress func(message string)
}

// Host is the clock and the network of an operator's machine.
type Host interface {
	// Now returns the wall clock time.
	Now() time.Time
	// Sleep waits for d. It returns ctx.Err() if ctx is done first.
	Sleep(ctx context.Context, d time.Duration) error
	// IsListening reports whether the host and port of a URL accept a connection. Unlike a request, this also detects
	// a process that is stalled or waits for a quorum.
	IsListening(ctx context.Context, url string) bool
}

// EtcdMember is a member of the embedded DCS.
type EtcdMember struct {
	Name     string // the peer URLs, separated by commas, if the member has never started
	PeerURLs []string
	Learner  bool // it has no vote yet
	Witness  bool
	Healthy  bool // it responds, knows a raft leader and has no alarm
}

const (
	operatorPollInterval = 250 * time.Millisecond
	// leaderActionTimeout is how long the members may take to act on a request, beyond what ttl and loop_wait account for.
	leaderActionTimeout = 90 * time.Second
)

func (o Operator) reportProgress(format string, args ...any) {
	if o.Progress != nil {
		o.Progress(fmt.Sprintf(format, args...))
	}
}

// Retry calls f until it returns nil. After the timeout it returns the last error.
func Retry(ctx context.Context, h Host, timeout time.Duration, f func() error) error {
	deadline := h.Now().Add(timeout)
	for {
		err := f()
		if err == nil {
			return nil
		}
		if !h.Now().Before(deadline) {
			return fmt.Errorf("timed out after %v: %w", timeout, err)
		}
		if err := h.Sleep(ctx, operatorPollInterval); err != nil {
			return err
		}
	}
}

// errorBeforeAnyChange returns the error of an operation that has stopped before its first change. The format may use %w.
func errorBeforeAnyChange(class error, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	return &api.Refusal{Text: err.Error(), Err: errors.Join(class, err)}
}

// errorAfterPartialChange returns the error of an operation that may have taken some of its steps. It does not wrap
// err, whose class may say that nothing was changed.
func errorAfterPartialChange(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return &api.Refusal{Text: err.Error(), Err: errors.Join(api.ErrOutcomeUnknown, ctx.Err())}
	}
	return &api.Refusal{Text: err.Error(), Err: api.ErrFailed}
}
