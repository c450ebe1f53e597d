package consul_test

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/consul"
	"github.com/pgregent/pgregent/internal/testing/testserver/consulserver"
)

func TestCheckPrimary(t *testing.T) {
	c := consulserver.Start(t, 1)
	r := open(t, consul.Config{Addresses: []string{c.Addr(0)}}).NewRegistrar()
	raw, err := api.NewClient(&api.Config{Address: c.Addr(0)})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	healthy := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	plain := httptest.NewServer(healthy)
	defer plain.Close()
	untrusted := httptest.NewUnstartedServer(healthy)
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	register := func(role, apiURL string) {
		require.NoError(t, r.Update(ctx, consul.Service{Scope: "or_ders", Member: "pg1", Role: role,
			ConnURL: "postgres://10.0.0.5/postgres", APIURL: apiURL, CheckInterval: time.Second}))
	}
	await := func(want string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			if err := r.CheckPrimary(ctx, "or_ders", "pg1"); want == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, want)
			}
		}, 30*time.Second, 50*time.Millisecond)
	}

	register("replica", plain.URL)
	await("lacks the tag")
	register("primary", untrusted.URL)
	await("unknown authority")
	register("primary", plain.URL)
	await("")
	require.NoError(t, raw.Agent().ServiceDeregister("or_ders/pg1"))
	await("not registered")
	require.NoError(t, r.ReregisterIfMissing(ctx))
	await("")
	require.NoError(t, raw.Agent().EnableNodeMaintenance("new kernel"))
	await("new kernel")
}
