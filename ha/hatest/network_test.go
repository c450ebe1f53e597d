package hatest_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/hatest"
	"github.com/pgregent/pgregent/ha/rest"
)

func TestCanceledRequestIsNotServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := hatest.Start(t, hatest.Options{Members: 1})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://pg1/patroni", nil)
		require.NoError(t, err)
		response, err := c.AdminConfig().Transport.RoundTrip(request)
		if err == nil {
			require.NoError(t, response.Body.Close())
		}
		require.ErrorIs(t, err, context.Canceled)
	})
}

func TestLowerRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users := []rest.Credential{{Name: "monitor", Password: "secret", Role: rest.RoleRead}}
		config := hatest.Start(t, hatest.Options{Members: 1, REST: rest.Options{Credentials: users, ProtectReads: true}}).AdminConfig()
		config.Username, config.Password, config.OpenDCS = "monitor", "secret", nil
		client, err := admin.New(config)
		require.NoError(t, err)
		defer func() { require.NoError(t, client.Close()) }()

		_, err = client.Status(t.Context())
		require.NoError(t, err)
		require.ErrorIs(t, client.Pause(t.Context(), admin.PauseOptions{}), admin.ErrUnauthorized)
	})
}
