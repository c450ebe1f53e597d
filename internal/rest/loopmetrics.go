package rest

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/core/policy"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// counterMetrics defines the metrics for Report.Counters, with the prefix pgregent_. Counters without labels are
// exported as 0 from the start, because Prometheus would otherwise miss their first increment.
func counterMetrics() []Metric {
	all := []Metric{
		counter("action_failures_total", "Number of HA actions that failed."),
		counter("failsafe_rounds_failed_total", "Number of failsafe rounds that did not obtain enough grants."),
		counter("failsafe_rounds_total", "Number of rounds in which the leader requested failsafe grants."),
		counter("leader_disconnects_total", "Number of times this replica stopped streaming from an unreachable leader "+
			"to allow an early failover."),
		counter("session_suspensions_total", "Number of times the read lease lapsed, so that the guard suspended the clients' sessions."),
		counter("lease_acquisitions_total", "Number of times this member acquired the lease."),
		counter("loop_seconds_total", "Total time spent in HA cycles."),
		counter("loop_cycles_total", "Number of HA cycles."),
		counter("operations_total", "Number of state changes of this member, such as failovers and switchovers, by result.",
			"operation", "result"),
		counter("postgres_crashes_total", "Number of crashes of the running PostgreSQL server, including those of a single backend."),
		counter("renewal_seconds_total", "Total time spent renewing the lease."),
		counter("renewals_failed_total", "Number of lease renewals that were rejected or had an unknown outcome."),
		counter("renewals_total", "Number of attempted lease renewals."),
		counter("rewound_bytes_total", "Bytes of diverged WAL that rewinds removed after saving a copy."),
	}
	for _, task := range []struct {
		kind policy.TaskKind
		what string
	}{
		{policy.TaskClone, "base backups"}, {policy.TaskDemote, "planned demotions"},
		{policy.TaskFence, "fencing operations"}, {policy.TaskInitdb, "cluster initializations"},
		{policy.TaskFindWALEnd, "scans for the end of WAL on a stopped server"},
		{policy.TaskSendWAL, "transfers of WAL to the standby that is to take over"},
		{policy.TaskPromote, "promotions"}, {policy.TaskRestart, "requested restarts"},
		{policy.TaskRewind, "rewinds"}, {policy.TaskStartPrimary, "starts as primary"},
		{policy.TaskStartReplica, "starts as replica"}, {policy.TaskStop, "replica shutdowns"},
		{policy.TaskDisconnect, "attempts to stop streaming from an unreachable leader"},
	} {
		name := api.TaskCounterPrefix(task.kind)
		all = append(all,
			counter(name+"_failed_total", "Number of failed "+task.what+"."),
			counter(name+"_seconds_total", "Total time spent in "+task.what+"."),
			counter(name+"_total", "Number of "+task.what+"."))
	}
	return all
}

func counter(name, help string, labels ...string) Metric {
	m := Metric{Name: "pgregent_" + name, Kind: "counter", Help: help, Labels: labels}
	if len(labels) > 0 {
		m.collect = func(r *Report, _ time.Time) []Sample {
			return labeledSamples(m, r.Counters, func(v float64) Sample { return Sample{Value: v} })
		}
		return m
	}
	m.collect = func(r *Report, _ time.Time) []Sample { return []Sample{{Value: r.Counters[name]}} }
	return m
}

// histogramMetrics defines the metrics for Report.Histograms, with the prefix pgregent_.
func histogramMetrics() []Metric {
	histogram := func(name, help string, labels ...string) Metric {
		m := Metric{Name: "pgregent_" + name, Kind: "histogram", Help: help, Labels: labels}
		m.collect = func(r *Report, _ time.Time) []Sample {
			return labeledSamples(m, r.Histograms, func(h api.Histogram) Sample { return Sample{Histogram: &h} })
		}
		return m
	}
	return []Metric{
		histogram("operation_seconds",
			"Duration of this member's state changes, such as failovers and switchovers.", "operation"),
		histogram("phase_seconds",
			"Duration of each phase of a state change. The labels match GET /operations.",
			"operation", "phase"),
	}
}

// labeledSamples returns the samples of m in all, whose keys carry the labels in the order of m.Labels, for example
// phase_seconds{operation="failover",phase="promote"}.
func labeledSamples[V any](m Metric, all map[string]V, sample func(V) Sample) []Sample {
	var found []Sample
	for _, key := range slices.Sorted(maps.Keys(all)) {
		name, labels, _ := strings.Cut(key, "{")
		quoted := strings.Split(labels, `"`)
		if "pgregent_"+name != m.Name || len(quoted) != 2*len(m.Labels)+1 {
			continue
		}
		s := sample(all[key])
		for i := range m.Labels {
			s.Labels = append(s.Labels, quoted[2*i+1])
		}
		found = append(found, s)
	}
	return found
}
