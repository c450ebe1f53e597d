package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
)

func TestExtendOperations(t *testing.T) {
	settling := api.PlannedOperation{Kind: "switchover", Began: time.Unix(1, 0), OfLeader: true, Settling: true}
	poll := func(op api.PlannedOperation, promoted bool) []Member {
		return []Member{
			{Name: "old", Status: rest.Status{Pgregent: &api.PgregentStatus{Planned: op}}},
			{Name: "new", Status: rest.Status{Pgregent: &api.PgregentStatus{Writable: promoted}}},
		}
	}
	for _, test := range []struct {
		name, leader string
		first        []Member
		overlapped   bool
	}{
		{"ended before the check", "new", poll(settling, true), false},
		{"began during the check", "old", poll(api.PlannedOperation{}, false), true},
		{"ended after the DCS was read", "", poll(settling, true), true},
		{"ended after the new leader was polled", "new", poll(settling, false), true},
	} {
		markOverlappingOperations(test.first, poll(settling, true), test.leader)
		require.Equal(t, test.overlapped, test.first[0].plannedOperationInterrupts("new"), test.name)
	}
}
