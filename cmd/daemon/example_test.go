package daemon_test

import (
	"context"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/cmd/daemon"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
)

// This program is pgregent with one more callback, which is active if the configuration file contains
//
//	announce:
//	  team: orders
func Example() {
	type settings struct {
		Team string `json:"team"`
	}
	announce := daemon.Callback("announce", func(s settings, env daemon.Env) (callbacks.Callback, error) {
		return callbacks.Func(func(_ context.Context, e callbacks.Event) error {
			env.Log.Info("role changed", "team", s.Team, "role", e.Role)
			return nil
		}), nil
	})
	daemon.Main(daemon.Options{Extensions: []daemon.Extension{announce}})
}

// This program finds etcd by the name of a site. Its configuration file contains, instead of the etcd3 section,
//
//	site_etcd:
//	  site: fra1
func ExampleDCS() {
	type settings struct {
		Site string `json:"site"`
	}
	backend := daemon.DCS("site_etcd", func(ctx context.Context, s settings, env daemon.Env) (dcs.Store, error) {
		return etcd.Open(ctx, etcd.Config{Host: "etcd." + s.Site + ".example.org", Prefix: env.Prefix, Logger: env.Log})
	})
	daemon.Main(daemon.Options{Extensions: []daemon.Extension{backend}})
}
