package agent

import (
	"log/slog"
	"testing"

	"github.com/pgregent/pgregent/dcs"
)

// bare is a node whose loop does nothing but take what is posted: for tests of one part.
func bare(t *testing.T, c Config) *Node {
	c.Log = slog.New(slog.DiscardHandler)
	n := NewOn(c, Surroundings{Host: newGoroutineHost(dcs.ProcessClock())})
	n.host.Go(func() {
		for n.host.Await(t.Context(), noTimeout, func() bool { return len(n.inbox) > 0 }) {
			n.drainInbox()
		}
	})
	return n
}

// intends is what a promotion does before anything can promote.
func (n *Node) intends(t *testing.T, task *task, in intent) (err error) {
	n.host.Do(func() { err = n.recordIntent(t.Context(), task, in) })
	return err
}
