package agent_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A replica that is repointed late receives the new timeline through the former leader, which is a replica by then. It
// finds the new leader's promotion in its history and keeps its data.
func TestTimelineReceivedThroughFormerLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBubble(t, "a", "b", "c")
		defer b.stop()
		b.until("healthy", 20*time.Second, b.healthy)
		oldLeader, next, late := b.leader(), b.others()[0], b.others()[1]
		server := late.fake.Process()
		late.fake.FailMethod("Configure", errors.New("no space left on device"))
		b.ask(oldLeader.name, next.name)
		b.until("the replica has the new timeline", 20*time.Second, func() bool { return late.fake.State().Timeline == 2 })
		require.Equal(t, oldLeader.name, late.fake.State().Upstream.Name)

		late.fake.FailMethod("Configure", nil)
		b.until("the replica follows the new leader", 20*time.Second, func() bool {
			return late.fake.State().Upstream.Name == next.name && b.healthy()
		})
		require.Same(t, server, late.fake.Process(), "the replica was not stopped")
		require.Equal(t, next.node.Report().Promotions, late.node.Report().Promotions)
	})
}
