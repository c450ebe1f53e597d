package admin_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/ha/operation"
	"github.com/pgregent/pgregent/ha/rest"
)

func onlyError[T any](_ T, err error) error { return err }

func TestInvalidArguments(t *testing.T) {
	operateBothWays(t, func(t *testing.T, c *operated) {
		ctx := t.Context()
		dryRun, err := c.client.StartRollingRestart(ctx, admin.RollingRestartOptions{DryRun: true})
		require.NoError(t, err)
		other := c.newClient(t, func(config *admin.Config) { config.Cluster, config.OpenDCS = "other", nil })
		for _, err := range []error{
			onlyError(c.client.WaitForRollingRestart(ctx, operation.RollingRestart{}, nil)),
			onlyError(c.client.WaitForRollingRestart(ctx, dryRun, nil)),
			onlyError(c.client.PlanSwapClusters(ctx, nil, admin.SwapOptions{})),
			c.client.SwapClusters(ctx, nil, admin.SwapOptions{}),
			onlyError(other.Status(ctx)),
			onlyError(other.LastKnownStatus(ctx)),
			onlyError(other.Check(ctx, admin.CheckOptions{})),
			other.WaitUntilSettled(ctx),
		} {
			requireOnlyClass(t, err, admin.ErrInvalid)
		}
	})
}

func TestChangeOfReplacedParameter(t *testing.T) {
	operateBothWays(t, func(t *testing.T, c *operated) {
		plan := func(name string, value any) ([]string, error) {
			patch := map[string]any{"postgresql": map[string]any{"parameters": map[string]any{name: value}}}
			plan, err := c.client.PlanConfigChange(t.Context(), admin.ConfigChange{Patch: patch})
			return plan.Warnings, err
		}
		for _, value := range []any{"25O", -1} {
			requireOnlyClass(t, onlyError(plan("max_connections", value)), admin.ErrInvalid)
		}
		warnings, err := plan("max_connections", 200)
		require.NoError(t, err)
		require.Empty(t, warnings)
		warnings, err = plan("restart_after_crash", "on")
		require.NoError(t, err)
		require.Equal(t, []string{"restart_after_crash is on, but pgregent always sets it to off"}, warnings)
	})
}

func TestPlansWithWrongPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := operated{config: hatest.Start(t, hatest.Options{REST: rest.Options{ProtectReads: true}}).AdminConfig()}
		client := c.newClient(t, func(config *admin.Config) { config.Password = "wrong" })
		for _, err := range []error{
			onlyError(client.PlanSwitchover(ctx, admin.SwitchoverOptions{})),
			onlyError(client.PlanFailover(ctx, admin.SwitchoverOptions{Candidate: "pg2"})),
			onlyError(client.PlanRollingRestart(ctx, admin.RollingRestartOptions{})),
			client.Poll(ctx, admin.Member{APIURL: "http://pg1/patroni"})[0].Err,
		} {
			requireOnlyClass(t, err, admin.ErrUnauthorized)
		}
		plan, err := client.PlanDemoteCluster(ctx, admin.DemoteOptions{Host: "remote", Port: 5432})
		require.NoError(t, err)
		require.Contains(t, plan.Warnings[0], "withholds its status")
	})
}

func TestCheckThroughMembersWithWrongPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := operated{config: hatest.Start(t, hatest.Options{}).AdminConfig()}
		client := c.newClient(t, func(config *admin.Config) { config.Password, config.OpenDCS = "wrong", nil })
		requireOnlyClass(t, onlyError(client.Check(t.Context(), admin.CheckOptions{})), admin.ErrUnauthorized)
	})
}
