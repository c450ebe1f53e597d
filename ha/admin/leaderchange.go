package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/core/cluster"
	"github.com/pgregent/pgregent/internal/ops"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// This file sends the request for a switchover or failover, and follows it to its outcome.

const (
	// leaderChangeTimeout limits the wait for a member that reports no progress. It exceeds the member's own timeouts.
	leaderChangeTimeout = 90 * time.Second
	// outcomePollInterval is the time between two reads while the client waits for the outcome of an operation.
	outcomePollInterval = 250 * time.Millisecond
)

// leaderChange is a switchover or failover that the client has checked against the state before.
type leaderChange struct {
	*Client
	kind     ops.LeaderChangeKind
	request  cluster.Failover
	before   ops.State
	progress ProgressFunc
}

// changeLeader sends a switchover or failover request and waits for its outcome.
func (c *Client) changeLeader(ctx context.Context, kind ops.LeaderChangeKind, o SwitchoverOptions) (LeaderChange, error) {
	ctx, release := c.withCancelOnClose(ctx)
	defer release()
	before, request, err := c.newLeaderChangeRequest(ctx, kind, o)
	if err != nil {
		return LeaderChange{}, err
	}
	l := leaderChange{Client: c, kind: kind, request: request, before: before, progress: o.Progress}
	sentAt := time.Now()
	r, accepted, err := l.send(ctx)
	switch {
	case err == nil:
	case c.contextErr(ctx) != nil, !accepted && !c.hasDirectDCSAccess():
		return LeaderChange{}, err
	default:
		l.progress.report(Progress{Member: r.member, Message: err.Error(), Warning: true, Err: err})
		if accepted { // The request is in the DCS and may still succeed.
			return l.await(ctx, before.Config.TTL+leaderChangeTimeout)
		}
		return l.writeToDCS(ctx, errors.Is(err, ErrOutcomeUnknown))
	}

	switch class := r.classOr(classOfPatroniResponse(r, classOfStatus(r.code))); {
	case r.code == http.StatusAccepted:
		return LeaderChange{Message: r.text}, nil
	case r.code == http.StatusOK:
		leader := r.result.Leader
		if r.result.Code == "" { // Patroni names the leader only in its text.
			leader = firstQuoted(r.text)
		}
		for _, warning := range r.result.Warnings {
			l.progress.report(Progress{Member: r.member, Message: warning, Warning: true})
		}
		return LeaderChange{Leader: leader, Message: r.text}, l.checkNewLeader(leader)
	case errors.Is(class, api.ErrInProgress) && !c.config.NoFollowUp:
		l.progress.report(Progress{Member: r.member, Message: r.text})
		return l.await(ctx, before.Config.TTL-time.Since(sentAt))
	default:
		return LeaderChange{}, r.errOfClass(class)
	}
}

// checkNewLeader fails if another member than the candidate was promoted, which Patroni's API reports as a success.
func (l leaderChange) checkNewLeader(leader string) error {
	if l.request.Candidate == "" || leader == "" || leader == l.request.Candidate || l.config.NoFollowUp {
		return nil
	}
	return newError(ErrFailed, "%s failed: the leader is now %s instead of %s", l.kind, leader, l.request.Candidate)
}

// send sends the request to the leader, or to the candidate if there is no leader. Any member can
// handle it, so a client that cannot write to the DCS tries the others too. Its results are those of
// postAndReportPreparation.
func (l leaderChange) send(ctx context.Context) (r response, accepted bool, err error) {
	s, body := l.before, l.request.Fields()
	if l.request.Candidate == "" {
		body["candidate"] = nil // as patronictl sends it
	}
	first, hasLeader := s.Member(s.Leader.Name)
	if !hasLeader {
		first, _ = s.Member(l.request.Candidate)
	}
	recipients := []cluster.Member{first}
	if gateway, ok := l.gateway(); ok {
		recipients = []cluster.Member{gateway}
	} else if !l.hasDirectDCSAccess() {
		others := slices.DeleteFunc(leaderFirst(s.Cluster), func(m cluster.Member) bool { return m.Name == first.Name })
		recipients = append(recipients, others...)
	}
	for _, m := range recipients {
		if err != nil {
			l.progress.report(Progress{Member: r.member, Message: err.Error(), Warning: true, Err: err})
		}
		r, accepted, err = l.postAndReportPreparation(ctx, m, first.Name, "/"+string(l.kind), body, leaderChangeTimeout, l.progress)
		// Old versions of Patroni switch over at /failover.
		isUnsupported := r.code == http.StatusNotImplemented && strings.Contains(r.text, "Server does not support this operation")
		if isUnsupported && l.kind == ops.Switchover {
			r, err = l.callMember(ctx, m, http.MethodPost, "/failover", body, leaderChangeTimeout)
		}
		r.member = m.Name
		if !errors.Is(err, ErrUnavailable) {
			break
		}
	}
	return r, accepted, err
}

// firstQuoted returns the first quoted string in text, or "".
func firstQuoted(text string) string {
	_, rest, _ := strings.Cut(text, `"`)
	quoted, _ := strconv.QuotedPrefix(`"` + rest)
	value, _ := strconv.Unquote(quoted)
	return value
}

// writeToDCS writes a request to which no member has responded. mayBeDelivered reports whether a member may have received it
// nevertheless.
func (l leaderChange) writeToDCS(ctx context.Context, mayBeDelivered bool) (LeaderChange, error) {
	if err := ops.ValidateLeaderChange(l.kind, l.request, l.before.Config.Pause, time.Now()); err != nil {
		return LeaderChange{}, markOutcomeUnknownIf(mayBeDelivered, err) // No member has checked it.
	}
	l.progress.report(Progress{Message: fmt.Sprintf("Could not %s using Patroni api, falling back to DCS", l.kind), Warning: true})
	err := l.writeFailoverKey(ctx, l.request, l.before.Failover.Version)
	// The conflicting request may be this one, if the member failed after it had stored it.
	mayBeOwnRequest := mayBeDelivered && errors.Is(err, errConcurrentRequest)
	mayBeStored := err == nil || mayBeOwnRequest
	awaitsOutcome := l.request.ScheduledAt.IsZero() && !l.config.NoFollowUp
	if mayBeStored && awaitsOutcome {
		return l.await(ctx, l.before.Config.TTL+leaderChangeTimeout)
	}
	return LeaderChange{}, markOutcomeUnknownIf(mayBeDelivered, err)
}

var errConcurrentRequest = newError(ErrRejected, "another switchover or failover request was made concurrently; nothing was changed")

// writeFailoverKey writes the failover key, provided that it still has the given version.
func (c *Client) writeFailoverKey(ctx context.Context, f cluster.Failover, version uint64) error {
	err := ops.WriteFailoverKey(ctx, opsCluster{c}, f, &version)
	if errors.Is(err, dcs.ErrConflict) {
		return errConcurrentRequest
	}
	return err
}

// await waits for the outcome of a request that is in the DCS.
func (l leaderChange) await(ctx context.Context, timeout time.Duration) (LeaderChange, error) {
	preparation := preparationReporter{progress: l.progress}
	leader, err := ops.AwaitNewLeader(ctx, opsCluster{l.Client}, l.kind, l.request, l.before.Cluster, timeout, preparation.report)
	return LeaderChange{Leader: leader}, cmp.Or(err, l.checkNewLeader(leader))
}
