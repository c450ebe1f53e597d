package ctl

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/cluster"
)

const (
	// preparationPollInterval is the time between reads of the DCS while a command waits for a member.
	preparationPollInterval = time.Second
	// maxPlannedStopWait limits the wait for a member that keeps reporting progress.
	maxPlannedStopWait = 2 * time.Hour
)

// memberResponse is the result of a request to a member.
type memberResponse struct {
	code int
	text string
	err  error
	// accepted reports whether the member was seen to work on a request in the failover key.
	accepted bool
}

// postAndShowPreparation sends a switchover or restart request, and prints the steps of its preparation until the
// member responds. The timeout does not run while the member reports that it is preparing or shutting down.
func (s *session) postAndShowPreparation(ctx context.Context, m cluster.Member, path string, body any,
	timeout time.Duration) memberResponse {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	deadline := time.AfterFunc(timeout, cancel)
	defer deadline.Stop()
	responses := make(chan memberResponse, 1)
	go func() {
		var r memberResponse
		r.code, r.text, r.err = s.callMember(call, m, http.MethodPost, path, body, maxPlannedStopWait)
		if r.err != nil && call.Err() != nil && ctx.Err() == nil {
			r.err = fmt.Errorf("member %s did not respond to POST %s within %v; the request may still be in progress",
				m.Name, path, timeout)
		}
		responses <- r
	}()
	tick := time.NewTicker(preparationPollInterval)
	defer tick.Stop()
	watcher := *s // The caller relies on the state that it read before the request.
	for printed, accepted := "", false; ; {
		select {
		case r := <-responses:
			r.accepted = accepted
			return r
		case <-tick.C:
		}
		read, endRead := context.WithTimeout(ctx, preparationPollInterval)
		err := watcher.readCluster(read)
		endRead()
		if now, _ := watcher.clusterState.Member(m.Name); err == nil && now.IsPreparingOrStopping() {
			deadline.Reset(timeout)
			accepted = accepted || watcher.clusterState.Failover.Requested()
			printed = s.app.printPreparation(now, printed)
		}
	}
}

// printPreparation prints the step that a member is preparing unless it equals previous, and returns it. In classic
// mode it prints nothing.
func (a *app) printPreparation(m cluster.Member, previous string) string {
	if m.Preparing != "" && m.Preparing != previous && !a.patronictlMode {
		a.printLine("%s %s is preparing the %s", timestampNow(), m.Name, m.Preparing)
	}
	return m.Preparing
}
