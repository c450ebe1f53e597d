package rest

import (
	"maps"
	"slices"
	"time"
)

func certificateMetrics() []Metric {
	return []Metric{{
		Name:   "pgregent_certificate_expiry_timestamp_seconds",
		Kind:   "gauge",
		Help:   "Expiry of a certificate as Unix time, labeled by the setting that names its file. Absent without TLS.",
		Labels: []string{"certificate"},
		collect: func(r *Report, _ time.Time) []Sample {
			var samples []Sample
			for _, expiry := range []map[string]time.Time{r.CertificateExpiry, r.Server.CertificateExpiry} {
				for _, name := range slices.Sorted(maps.Keys(expiry)) {
					samples = append(samples, Sample{Labels: []string{name}, Value: float64(expiry[name].Unix())})
				}
			}
			return samples
		},
	}}
}
