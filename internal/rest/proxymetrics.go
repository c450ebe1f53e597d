package rest

import (
	"maps"
	"slices"
	"time"
)

func proxyMetrics() []Metric {
	return []Metric{{
		Name: "pgregent_connected_proxies",
		Kind: "gauge",
		Help: "Number of proxies that follow this member's topology, labeled by the member to which they send clients. " +
			"The label is empty for those that know no primary. Absent if no proxy is connected.",
		Labels: []string{"primary"},
		collect: func(r *Report, _ time.Time) []Sample {
			counts := map[string]float64{}
			for _, p := range r.Proxies.List() {
				counts[p.Primary]++
			}
			var samples []Sample
			for _, primary := range slices.Sorted(maps.Keys(counts)) {
				samples = append(samples, Sample{Labels: []string{primary}, Value: counts[primary]})
			}
			return samples
		},
	}}
}
