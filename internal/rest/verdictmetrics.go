package rest

import (
	"slices"
	"time"
)

func verdictMetrics() []Metric {
	hasVerdict := func(r *Report) bool { return r.Verdict != nil }
	hasForecast := func(r *Report) bool { return hasVerdict(r) && r.Verdict.FailoverPossible != nil }
	return []Metric{
		gauge("pgregent_verdict",
			"This member's verdict on the cluster: 0 for OK, 1 for WARNING, 2 for CRITICAL, 3 for UNKNOWN. Absent until it has read the DCS.",
			func(r *Report) float64 { return float64(r.Verdict.Severity.ExitStatus()) }).onlyWhen(hasVerdict),
		Metric{
			Name:    "pgregent_findings",
			Kind:    "gauge",
			Help:    "Number of findings behind the verdict, by the codes of pgregent check. The member is empty for the whole cluster.",
			Labels:  []string{"code", "severity", "member"},
			collect: findingCountSamples,
		}.onlyWhen(hasVerdict),
		boolGauge("pgregent_failover_possible", "Whether a member would take over if the leader failed now. Absent if unknown.",
			func(r *Report) bool { return *r.Verdict.FailoverPossible }).onlyWhen(hasForecast),
	}
}

// findingCountSamples merges findings with the same labels, such as those for two slots, because series must be unique.
func findingCountSamples(r *Report, _ time.Time) (samples []Sample) {
	for _, f := range r.Verdict.Findings {
		labels := []string{string(f.Code), string(f.Severity), f.Member}
		if i := slices.IndexFunc(samples, func(s Sample) bool { return slices.Equal(s.Labels, labels) }); i >= 0 {
			samples[i].Value++
		} else {
			samples = append(samples, Sample{Labels: labels, Value: 1})
		}
	}
	return samples
}
