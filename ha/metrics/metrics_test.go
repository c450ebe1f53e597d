package metrics_test

import (
	"context"
	"fmt"
	"math"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/testutil"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/metrics"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/agent/nodeaccess"
	"github.com/pgregent/pgregent/internal/testing/fakepg"
	"github.com/pgregent/pgregent/internal/testing/fencetest"
)

// withLeader runs a node until it is the leader and then calls f, in a synctest bubble whose clock does not advance
// meanwhile.
func withLeader(t *testing.T, f func(t *testing.T, node *ha.Node)) {
	synctest.Test(t, func(t *testing.T) {
		fake, clock := fakepg.NewFake(), dcs.ProcessClock()
		node, err := ha.New(ha.Config{Name: "pg1", Scope: "orders", AllowInvalidBootstrap: true, StateDir: t.TempDir(),
			ConnURL: "postgres://pg1:5432/postgres", Postgres: fake,
			Store: memory.NewServer(clock).Open("/service/orders"), Clock: clock})
		require.NoError(t, err)
		nodeaccess.Agent(node).ReplaceGuard(fencetest.New(fake, clock, "guard of pg1"))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- node.Run(ctx) }()
		for began := time.Now(); !nodeaccess.Agent(node).Report().Writable; <-time.After(50 * time.Millisecond) {
			require.Less(t, time.Since(began), time.Minute, nodeaccess.Agent(node).Report().Detail)
		}
		synctest.Wait()
		f(t, node)
		cancel()
		require.NoError(t, <-done)
	})
}

// A registry has the same names, labels, values and types as GET /metrics, except where OpenMetrics would change a
// name. The standard process collectors can be registered too.
func TestSameAsTheAPI(t *testing.T) {
	withLeader(t, func(t *testing.T, node *ha.Node) {
		w := httptest.NewRecorder()
		node.Handler(rest.Options{}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		parser := expfmt.NewTextParser(model.LegacyValidation)
		want, err := parser.TextToMetricFamilies(w.Body)
		require.NoError(t, err)
		require.Greater(t, len(want), 90)
		delete(want, "go_goroutines")

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(metrics.NewCollector(node), collectors.NewGoCollector())
		have, err := registry.Gather()
		require.NoError(t, err)
		for _, f := range have {
			if strings.HasPrefix(f.GetName(), "go_") {
				continue
			}
			other := want[f.GetName()]
			require.NotNil(t, other, f.GetName())
			delete(want, f.GetName())
			if f.GetType() == dto.MetricType_UNTYPED {
				require.Equal(t, dto.MetricType_COUNTER, other.GetType())
				require.NotRegexp(t, "_total$", f.GetName())
			} else {
				require.Equal(t, other.GetType(), f.GetType(), f.GetName())
			}
			require.Equal(t, values(other), values(f), f.GetName())
		}
		require.Empty(t, want)
	})
}

// values returns the samples of a family, keyed by their labels.
func values(f *dto.MetricFamily) map[string]any {
	all := map[string]any{}
	for _, m := range f.GetMetric() {
		var pairs []string
		for _, l := range m.GetLabel() {
			pairs = append(pairs, l.GetName()+"="+l.GetValue())
		}
		slices.Sort(pairs)
		labels := strings.Join(pairs, " ")
		all[labels] = fmt.Sprintf("%.6f", m.GetGauge().GetValue()+m.GetCounter().GetValue()+m.GetUntyped().GetValue())
		if h := m.GetHistogram(); h != nil {
			counts := []uint64{h.GetSampleCount()}
			for _, b := range h.GetBucket() {
				if !math.IsInf(b.GetUpperBound(), 1) { // the +Inf bucket exists only in the text format
					counts = append(counts, b.GetCumulativeCount())
				}
			}
			all[labels] = counts
		}
	}
	return all
}

// The pgregent metrics follow the Prometheus naming conventions.
func TestLint(t *testing.T) {
	withLeader(t, func(t *testing.T, node *ha.Node) {
		registry := prometheus.NewRegistry()
		registry.MustRegister(metrics.NewCollector(node))
		found, err := testutil.GatherAndLint(registry)
		require.NoError(t, err)
		for _, p := range found {
			require.Regexp(t, "^patroni_", p.Metric, p.Text)
		}
	})
}
