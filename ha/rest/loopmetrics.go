package rest

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/ha/policy"
)

// counterMetrics defines the metrics for Report.Counters, with the prefix pgregent_. Counters without labels are
// exported as 0 from the start, because Prometheus would otherwise miss their first increment.
func counterMetrics() []Metric {
	all := []Metric{
		counter("action_failures", "Actions of a decision that failed."),
		counter("commit_waits_cancelled_total", "Commits that a client had stop waiting for synchronous standbys, and that were acknowledged all the same, "+
			"as far as the server's own log has that in English."),
		counter("failsafe_rounds_failed_total", "Rounds without enough promises."),
		counter("failsafe_rounds_total", "Rounds in which promises were asked for without the store."),
		counter("leader_alarms_total", "Times that this replica received nothing more from a leader whose machine was silent; it was replaced, or was back in time."),
		counter("loop_seconds_total", "Time spent in turns of the loop."),
		counter("loop_turns_total", "Turns of the loop."),
		counter("operations_total", "Changes of this node's state (failover, switchover, handover, ...), by what they ended as.", "operation", "result"),
		counter("renewal_seconds_total", "Time spent in renewals of the lease."),
		counter("renewals_failed_total", "Renewals that were refused, or whose outcome is not known."),
		counter("renewals_total", "Renewals of the lease that were tried."),
		counter("rewound_bytes", "WAL that rewinds removed, after it was set aside."),
		counter("takes", "Leases taken."),
	}
	for _, task := range []struct {
		kind policy.TaskKind
		what string
	}{
		{policy.TaskClone, "Base backups"}, {policy.TaskDemote, "Planned stops of the primary"},
		{policy.TaskFence, "Fences"}, {policy.TaskInitdb, "Creations of a cluster"},
		{policy.TaskFindWALEnd, "Searches for the end of the WAL of a stopped server"},
		{policy.TaskPromote, "Promotions"}, {policy.TaskRestart, "Restarts that an operator asked for"},
		{policy.TaskRewind, "Rewinds"}, {policy.TaskStartPrimary, "Starts as primary"},
		{policy.TaskStartReplica, "Starts as replica"}, {policy.TaskStop, "Stops of a replica"},
		{policy.TaskDisconnect, "Ends of receiving from a leader whose machine is silent"},
	} {
		name := TaskCounter(task.kind)
		all = append(all, counter(name+"_failed_total", task.what+" that failed."),
			counter(name+"_seconds_total", task.what+": time spent."), counter(name+"_total", task.what+"."))
	}
	return all
}

// TaskCounter returns the prefix of a task's counters. Append _total, _seconds_total or _failed_total to get a key of
// Report.Counters.
func TaskCounter(kind policy.TaskKind) string {
	return "task_" + strings.ReplaceAll(string(kind), " ", "_")
}

func counter(name, help string, labels ...string) Metric {
	m := Metric{Name: "pgregent_" + name, Kind: "counter", Help: help, Labels: labels}
	if len(labels) > 0 {
		m.read = func(r *Report, _ time.Time) []Sample {
			return labeledSamples(m, r.Counters, func(v float64) Sample { return Sample{Value: v} })
		}
		return m
	}
	m.read = func(r *Report, _ time.Time) []Sample { return []Sample{{Value: r.Counters[name]}} }
	return m
}

// histogramMetrics defines the metrics for Report.Histograms, with the prefix pgregent_.
func histogramMetrics() []Metric {
	histogram := func(name, help string, labels ...string) Metric {
		m := Metric{Name: "pgregent_" + name, Kind: "histogram", Help: help, Labels: labels}
		m.read = func(r *Report, _ time.Time) []Sample {
			return labeledSamples(m, r.Histograms, func(h Histogram) Sample { return Sample{Histogram: &h} })
		}
		return m
	}
	return []Metric{
		histogram("operation_seconds",
			"Time from one settled state of this node to the next, by what it was: `operation`.", "operation"),
		histogram("phase_seconds",
			"Time of one phase of such a change: `operation` and `phase`, as `GET /operations` names them.",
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
