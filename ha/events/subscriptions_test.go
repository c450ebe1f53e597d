package events

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSubscribedRowsAreSafeOnlyWithAllWAL(t *testing.T) {
	for name, test := range map[string]struct {
		loss    Loss
		last    PreviousLeader
		mayLose bool
	}{
		"switchover":                  {Loss{Certain: true}, PreviousLeader{Complete: true, Lossless: true}, false},
		"rejoined without divergence": {Loss{Certain: true}, PreviousLeader{}, false},
		"synchronous failover":        {Loss{Certain: true}, PreviousLeader{Lossless: true}, true},
		"asynchronous failover":       {Loss{}, PreviousLeader{}, true},
	} {
		test.last.Subscriptions = []string{"orders"}
		loss := withSubscriptionLoss(test.loss, test.last)
		require.Equal(t, test.mayLose, len(loss.Subscriptions) > 0, name)
		require.Equal(t, !test.mayLose, loss.Certain, name)
	}
}
