package admin_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
)

func TestRemoveMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{})
		leader := c.WaitForLeader()
		c.WaitForReplicas()
		gone := map[string]string{"pg1": "pg2", "pg2": "pg3", "pg3": "pg1"}[leader]
		client := c.Admin()
		var o admin.RemoveMemberOptions

		for _, name := range []string{leader, gone, "unknown"} {
			_, err := client.RemoveMember(t.Context(), name, o)
			require.ErrorIs(t, err, admin.ErrRejected, name)
		}
		_, err := client.RemoveMember(t.Context(), "", o)
		require.ErrorIs(t, err, admin.ErrInvalid)

		c.Kill(gone)
		plan, err := client.PlanRemoveMember(t.Context(), gone, o)
		require.NoError(t, err)
		require.Len(t, plan.Steps, 1)
		_, err = client.RemoveMember(t.Context(), gone, o)
		require.NoError(t, err)
		_, err = client.PlanRemoveMember(t.Context(), gone, o)
		require.ErrorContains(t, err, "no record of it")
	})
}
