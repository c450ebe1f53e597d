package simcluster

import (
	"context"

	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func restartPostgres(a *arguments) {
	n, r := a.nextNode(), a.restAsRestartRequest()
	n.runInAgent(func(ctx context.Context, m *ha.Node) { _ = m.Restart(ctx, r) })
}

func scheduleRestart(a *arguments) {
	in, n, r := a.nextDuration(), a.nextNode(), a.restAsRestartRequest()
	r.At = wallClock(n.w.now + in)
	n.runInAgent(func(_ context.Context, m *ha.Node) { _ = m.ScheduleRestart(r) })
}

// restAsRestartRequest parses the conditions of a restart request.
func (a *arguments) restAsRestartRequest() (r api.RestartRequest) {
	for a.hasMore() {
		switch next := a.next(); next {
		case "pending":
			r.Pending = true
		case "role=primary", "role=replica", "role=standby_leader":
			r.Role = next[len("role="):]
		default:
			abortUnlessValidUsage(false)
		}
	}
	return r
}

func reinitCommand(a *arguments) {
	n := a.nextNode()
	var r api.ReinitializeRequest
	for a.hasMore() {
		switch a.next() {
		case "force":
			r.Force = true
		case "from-leader":
			r.FromLeader = true
		default:
			abortUnlessValidUsage(false)
		}
	}
	n.runInAgent(func(_ context.Context, m *ha.Node) { _ = m.Reinitialize(r) })
}
