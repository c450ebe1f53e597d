package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/api"
	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// Transition is a member's way from one stable state to the next. It shows where the time of a failover, a switchover
// or a start was spent.
type Transition struct {
	// Kind is one of start, bootstrap, failover, switchover, handover (the old leader's side of a switchover), demotion,
	// restart, stall, rejoin, repoint and stop.
	Kind     string
	Began    time.Time
	Duration time.Duration
	Phases   []events.Phase
}

// Transitions returns a member's recent transitions, oldest first. It waits at most 10 seconds. It fails for a Patroni
// member, which records none.
func (c *Client) Transitions(ctx context.Context, m Member) ([]Transition, error) {
	r, err := c.callMember(ctx, cluster.Member{Name: m.Name, APIURL: m.APIURL}, http.MethodGet, "/operations", nil, memberTimeout)
	switch {
	case err != nil:
		return nil, err
	case r.code >= http.StatusInternalServerError:
		return nil, r.errOfClass(ErrUnavailable)
	case r.code != http.StatusOK:
		return nil, r.errOfClass(classOfStatus(r.code))
	}
	var recorded []api.Operation
	if err := json.Unmarshal([]byte(r.text), &recorded); err != nil {
		return nil, newError(ErrUnavailable, "%w", err)
	}
	transitions := make([]Transition, len(recorded))
	for i, o := range recorded {
		transitions[i] = Transition{Kind: o.Kind, Began: o.Began, Duration: time.Duration(o.Took), Phases: o.Phases}
	}
	return transitions, nil
}
