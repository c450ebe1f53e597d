package dcsclient

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/dcs"
)

// callSubject identifies the keys or session of a call. It is formatted only on error.
type callSubject struct {
	text string
	txn  *dcs.Txn
}

func (s callSubject) String() string {
	if s.txn == nil {
		return s.text
	}
	keys := make([]string, 0, len(s.txn.Then)+len(s.txn.If))
	for _, o := range s.txn.Then {
		keys = append(keys, o.Key)
	}
	if len(keys) == 0 {
		for _, c := range s.txn.If {
			keys = append(keys, c.Key)
		}
	}
	return strings.Join(keys, ",")
}

// wrapCallError adds the operation to err: "dcs: commit lease,leader: cause".
func wrapCallError(call Call, subj callSubject, err error) error {
	if s := subj.String(); s != "" {
		return fmt.Errorf("dcs: %s %s: %w", call, s, err)
	}
	return fmt.Errorf("dcs: %s: %w", call, err)
}

// mutates reports whether a call may change server state, in which case its outcome can be unknown.
func (c Call) mutates() bool { return c != CallRead && c != CallWatch }

// abandonGrace is how long to wait for a call after its context is done. The backend's own error is preferred because
// it may be more precise ("not sent"). A conforming backend returns within this time.
const abandonGrace = 10 * time.Millisecond

// runCall makes one call, counts it and wraps its error. If onLateResult is not nil, it
// receives the result of an abandoned call that eventually succeeded.
func runCall[R any](ctx context.Context, c *Client, call Call, subj callSubject, do func(context.Context) (R, error),
	onLateResult func(R)) (R, error) {
	var none R
	if err := ctx.Err(); err != nil { // nothing was sent, and nothing will be
		c.stats.countRejectedLocally(call)
		return none, wrapCallError(call, subj, err)
	}
	start := time.Now()
	r, err := callAndAbandonIfHung(ctx, do, onLateResult)
	err = classifyError(ctx, call, err)
	c.stats.countFinished(call, err, time.Since(start))
	if err != nil {
		return none, wrapCallError(call, subj, err)
	}
	return r, nil
}

// callAndAbandonIfHung calls do and waits until it returns, or until abandonGrace after ctx is done. If ctx can never be
// canceled, it calls do directly.
func callAndAbandonIfHung[R any](ctx context.Context, do func(context.Context) (R, error), onLateResult func(R)) (R, error) {
	if ctx.Done() == nil {
		return do(ctx)
	}
	type reply struct {
		r   R
		err error
	}
	replies := make(chan reply, 1)
	var done atomic.Bool // set by the reply or by abandoning the call, whichever comes first
	go func() {
		r, err := do(ctx)
		switch {
		case done.CompareAndSwap(false, true):
			replies <- reply{r, err}
		case err == nil && onLateResult != nil:
			onLateResult(r)
		}
	}()
	select {
	case p := <-replies:
		return p.r, p.err
	case <-ctx.Done():
	}
	select {
	case p := <-replies:
		return p.r, p.err
	case <-time.After(abandonGrace):
	}
	if done.CompareAndSwap(false, true) {
		var none R
		return none, fmt.Errorf("%w: %w", errAbandoned, context.Cause(ctx))
	}
	p := <-replies
	return p.r, p.err
}

// classifyError wraps err in ErrUnknown if the request may have been sent without a response. Once the context is done,
// it does not rely on the backend for this: treating a rejection as unknown costs the caller one extra read, while
// treating an applied write as rejected can create a second primary.
func classifyError(ctx context.Context, call Call, err error) error {
	switch {
	case err == nil || !call.mutates() || isOutcomeAlreadyClassified(err):
		return err
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return fmt.Errorf("%w: %w", dcs.ErrUnknown, err)
	default:
		return err
	}
}

// isOutcomeAlreadyClassified reports whether err is already ErrUnknown, or a definite outcome that cancellation cannot
// change.
func isOutcomeAlreadyClassified(err error) bool {
	for _, kind := range [...]error{dcs.ErrUnknown, dcs.ErrConflict, dcs.ErrSessionLost, dcs.ErrTooLarge, dcs.ErrMalformed, dcs.ErrClosed} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}
