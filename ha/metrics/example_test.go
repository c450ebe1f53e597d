package metrics_test

import (
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/metrics"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
)

// This example exports the metrics of two nodes from different clusters. See examples/embed for a real DCS and server.
func ExampleNewCollector() {
	registry := prometheus.NewRegistry()
	for _, scope := range []string{"orders", "stock"} {
		node, err := ha.New(ha.Config{Name: "pg1", Scope: scope, AllowInvalidBootstrap: true,
			StateDir: "/srv/" + scope, ConnURL: "postgres://pg1:5432/postgres", Postgres: fakepg.NewFake(),
			Store: memory.NewServer(dcs.ProcessClock()).Open("/service/" + scope)})
		if err != nil {
			panic(err)
		}
		registry.MustRegister(metrics.NewCollector(node))
	}
	http.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))

	families, err := registry.Gather()
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "pgregent_writable" {
				fmt.Println(m.GetLabel()[1].GetValue(), "accepts writes:", m.GetGauge().GetValue(), err)
			}
		}
	}
	// Output:
	// orders accepts writes: 0 <nil>
	// stock accepts writes: 0 <nil>
}
