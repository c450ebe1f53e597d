package agent

import (
	"log/slog"
	"testing"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/agent/sched"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/postgres/wal"
)

// bare returns a node whose loop only drains the inbox, for tests of a single component.
func bare(t *testing.T, c Config) *Node {
	c.Log = slog.New(slog.DiscardHandler)
	n := NewWithDeps(c, Deps{Host: sched.New(dcs.ProcessClock()), Postgres: fakepg.NewFake(),
		Disk: dirDisk{dir: t.TempDir()}, DataDisk: dirDisk{dir: t.TempDir()}})
	n.inbox.Open()
	n.host.Go(func() {
		for n.host.Await(t.Context(), sched.NoTimeout, n.inbox.HasPending) {
			n.inbox.Drain()
		}
	})
	return n
}

// confirms calls recheckPromotionDecision under the host.
func (n *Node) confirms(t *testing.T, task *task, from wal.Position) (err error) {
	n.host.Do(func() { err = n.recheckPromotionDecision(t.Context(), task, from) })
	return err
}
