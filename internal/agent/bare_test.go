package agent

import (
	"log/slog"
	"testing"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/sched"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// bare returns a node whose loop only drains the inbox, for tests of a single component.
func bare(t *testing.T, c Config) *Node {
	c.Log = slog.New(slog.DiscardHandler)
	n := NewOn(c, Deps{Host: sched.New(dcs.ProcessClock()), Postgres: postgrestest.NewFake()})
	n.host.Go(func() {
		for n.host.Await(t.Context(), sched.NoTimeout, func() bool { return len(n.inbox) > 0 }) {
			n.drainInbox()
		}
	})
	return n
}

// intends calls recordIntent under the host.
func (n *Node) intends(t *testing.T, task *task, in intent) (err error) {
	n.host.Do(func() { err = n.recordIntent(t.Context(), task, in) })
	return err
}
