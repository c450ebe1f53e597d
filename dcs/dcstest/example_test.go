package dcstest_test

import (
	"testing"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/dcstest"
	"github.com/pgregent/pgregent/dcs/etcd"
)

// This example shows the body of a conformance test. It needs a running server; replace etcd with your backend.
func Example() {
	var t *testing.T // the argument of the test function
	open := func(t testing.TB, addrs []string, prefix string) dcs.Store {
		store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: addrs, Prefix: prefix})
		if err != nil {
			t.Fatal(err)
		}
		return store
	}
	h := dcstest.NewProxyHarness(t, []string{"127.0.0.1:2379"}, open)
	// Set the hooks that control your server here: h.Restart, and either h.LoseLeader or h.SingleServer.
	dcstest.Run(t, h)
}
