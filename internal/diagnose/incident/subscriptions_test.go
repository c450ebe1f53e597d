package incident

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
)

func TestSubscribedRowsAreSafeOnlyWithAllWAL(t *testing.T) {
	for name, test := range map[string]struct {
		loss    Loss
		last    events.PreviousLeader
		mayLose bool
	}{
		"switchover":                  {Loss{Certain: true}, events.PreviousLeader{Complete: true, Lossless: true}, false},
		"rejoined without divergence": {Loss{Certain: true}, events.PreviousLeader{}, false},
		"synchronous failover":        {Loss{Certain: true}, events.PreviousLeader{Lossless: true}, true},
		"asynchronous failover":       {Loss{}, events.PreviousLeader{}, true},
	} {
		test.last.Subscriptions = []string{"orders"}
		loss := withSubscriptionLoss(test.loss, test.last)
		require.Equal(t, test.mayLose, len(loss.Subscriptions) > 0, name)
		require.Equal(t, !test.mayLose, loss.Certain, name)
	}
}
