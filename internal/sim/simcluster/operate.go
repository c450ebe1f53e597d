package simcluster

import (
	"context"

	ha "github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/rest"
)

func restartPostgres(a *arguments) {
	n, r := a.node(), a.restart()
	n.do(func(ctx context.Context, m *ha.Node) { _ = m.Restart(ctx, r) })
}

func scheduleRestart(a *arguments) {
	in, n, r := a.span(), a.node(), a.restart()
	r.At = wallClock(n.w.now + in)
	n.do(func(_ context.Context, m *ha.Node) { _ = m.ScheduleRestart(r) })
}

// restart parses the conditions of a restart request.
func (a *arguments) restart() (r rest.RestartRequest) {
	for a.more() {
		switch next := a.next(); next {
		case "pending":
			r.Pending = true
		case "role=primary", "role=replica", "role=standby_leader":
			r.Role = next[len("role="):]
		default:
			want(false)
		}
	}
	return r
}

func reinit(a *arguments) {
	n := a.node()
	var r rest.ReinitializeRequest
	for a.more() {
		switch a.next() {
		case "force":
			r.Force = true
		case "from-leader":
			r.FromLeader = true
		default:
			want(false)
		}
	}
	n.do(func(_ context.Context, m *ha.Node) { _ = m.Reinitialize(r) })
}
