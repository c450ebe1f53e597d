package rest

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// Metric describes one Prometheus metric of a node. GET /metrics and the collector in package ha/metrics share these
// definitions.
type Metric struct {
	Name string
	Kind string // the Prometheus type: gauge, counter or histogram
	Help string // "\n# " starts another comment line, as in one of Patroni's metrics
	// Labels lists the label names other than scope and name, which every metric has.
	Labels []string

	minDigits int // minimum width of the value; Patroni's version has a leading zero
	collect   func(r *Report, now time.Time) []Sample
}

// Sample is one value of a Metric.
type Sample struct {
	Labels    []string // the values for Metric.Labels
	Value     float64
	Histogram *api.Histogram // replaces Value for a histogram
}

// Metrics returns all metrics in the order of GET /metrics. The caller may keep the result but must not modify it.
func Metrics() []Metric { return allMetrics() }

var allMetrics = sync.OnceValue(func() []Metric {
	return append(patroniMetrics(), pgregentMetrics()...)
})

// Samples returns the values of the metric in r at the given time. The result is empty if the metric does not apply.
func (m Metric) Samples(r *Report, now time.Time) []Sample { return m.collect(r, now) }

// renderMetrics returns the body of GET /metrics.
func renderMetrics(r *Report, now time.Time) []byte {
	var b bytes.Buffer
	b.Grow(24 << 10)
	all := `scope="` + escapeLabelValue(r.Scope) + `",name="` + escapeLabelValue(r.Name) + `"`
	for _, m := range allMetrics() {
		samples := m.Samples(r, now)
		if len(samples) > 0 {
			writeStrings(&b, "# HELP ", m.Name, " ", m.Help, "\n# TYPE ", m.Name, " ", m.Kind, "\n")
		}
		for _, s := range samples {
			labels := all
			for i, name := range m.Labels {
				labels += "," + name + `="` + escapeLabelValue(s.Labels[i]) + `"`
			}
			if s.Histogram != nil {
				writeHistogram(&b, m.Name, labels, *s.Histogram)
				continue
			}
			writeStrings(&b, m.Name, "{", labels, "} ", m.formatValue(s.Value), "\n")
		}
	}
	return b.Bytes()
}

func writeStrings(b *bytes.Buffer, parts ...string) {
	for _, part := range parts {
		b.WriteString(part)
	}
}

func writeHistogram(b *bytes.Buffer, name, labels string, h api.Histogram) {
	var sum uint64
	for i, c := range h.Counts {
		bound := "+Inf"
		if i < len(h.Bounds) {
			bound = strconv.FormatFloat(h.Bounds[i], 'g', -1, 64)
		}
		sum += c
		writeStrings(b, name, "_bucket{", labels, `,le="`, bound, `"} `, strconv.FormatUint(sum, 10), "\n")
	}
	writeStrings(b, name, "_sum{", labels, "} ", formatFloat(h.Sum), "\n")
	writeStrings(b, name, "_count{", labels, "} ", strconv.FormatUint(sum, 10), "\n")
}

func (m Metric) formatValue(v float64) string {
	if m.minDigits > 0 {
		return fmt.Sprintf("%0*d", m.minDigits, int64(v))
	}
	return formatFloat(v)
}

func formatFloat(v float64) string {
	if v == float64(int64(v)) {
		return strconv.FormatInt(int64(v), 10)
	}
	return strconv.FormatFloat(v, 'f', 6, 64)
}

var escapeLabelValue = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace

// scalarMetric returns a metric with a single value.
func scalarMetric(kind, name, help string, value func(r *Report, now time.Time) float64) Metric {
	return Metric{Name: name, Kind: kind, Help: help, collect: func(r *Report, now time.Time) []Sample {
		return []Sample{{Value: value(r, now)}}
	}}
}

func gauge(name, help string, value func(r *Report) float64) Metric {
	return scalarMetric("gauge", name, help, func(r *Report, _ time.Time) float64 { return value(r) })
}

func boolGauge(name, help string, on func(r *Report) bool) Metric {
	return gauge(name, help, func(r *Report) float64 { return valueIf(on(r), 1) })
}

// onlyWhen returns a copy of m that has samples only for reports that satisfy the condition.
func (m Metric) onlyWhen(condition func(r *Report) bool) Metric {
	read := m.collect
	m.collect = func(r *Report, now time.Time) []Sample {
		if !condition(r) {
			return nil
		}
		return read(r, now)
	}
	return m
}

func valueIf(on bool, v float64) float64 {
	if on {
		return v
	}
	return 0
}

func unixSeconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixMicro()) / 1e6
}
