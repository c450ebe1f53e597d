package rest

import (
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres"
)

// pgregentMetrics returns the metrics that Patroni does not have.
func pgregentMetrics() []Metric {
	return slices.Concat([]Metric{
		scalar("gauge", "pgregent_writable", "Value is 1 if PostgreSQL accepts writes here under the lease.",
			func(r *Report, now time.Time) float64 { return valueIf(r.Writable && now.Before(r.LeaderUntil), 1) }),
		scalar("gauge", "pgregent_lease_seconds_left",
			"Seconds until the fence if the lease is not renewed, 0 without the lease.",
			func(r *Report, now time.Time) float64 {
				return valueIf(r.IsLeader, max(r.LeaderUntil.Sub(now).Seconds(), 0))
			}),
		gauge("pgregent_lease_epoch", "Epoch of the lease that this node last held.",
			func(r *Report) float64 { return float64(r.Epoch) }),
		scalar("gauge", "pgregent_loop_age_seconds", "Seconds since the loop last began a turn.",
			func(r *Report, now time.Time) float64 {
				return valueIf(!r.LoopAt.IsZero(), max(now.Sub(r.LoopAt).Seconds(), 0))
			}),
		gauge("pgregent_ttl_seconds", "The setting ttl: how long a lease is good for; missing until it is known.",
			func(r *Report) float64 { return r.TTL.Seconds() }).when(func(r *Report) bool { return r.TTL > 0 }),
		boolGauge("pgregent_unfit",
			"Value is 1 if this node must not lead, or leaves that to others: GET /patroni says why.",
			func(r *Report) bool { return r.Ineligible != "" }),
		gauge("pgregent_problems", "Number of problems that this node shows in list and GET /patroni.",
			func(r *Report) float64 { return float64(len(r.Problems)) }),
		gauge("go_goroutines", "Number of goroutines of the process.",
			func(*Report) float64 { return float64(runtime.NumGoroutine()) }),
	}, fenceMetrics(), commitMetrics(), diskMetrics(), certificateMetrics(), counterMetrics(), histogramMetrics(), storeMetrics())
}

func fenceMetrics() []Metric {
	all := []Metric{boolGauge("pgregent_fence_bounded",
		"Value is 1 if a primary here ends by its deadline whatever happens to the agent.",
		func(r *Report) bool { return r.Fence.Bounded })}
	for _, mechanism := range []string{"deadline", "kernel-timer", "cgroup-kill", "admission", "pid-namespace", "watchdog"} {
		all = append(all, boolGauge("pgregent_fence_rung_"+strings.ReplaceAll(mechanism, "-", "_"),
			"Value is 1 if this means of the fence is active.",
			func(r *Report) bool { return slices.Contains(r.Fence.Mechanisms, mechanism) }))
	}
	return all
}

// commitMetrics returns the metrics on potential data loss and failover eligibility.
func commitMetrics() []Metric {
	return []Metric{
		gauge("pgregent_lag_bytes",
			"WAL of the leader that this node lacks, as an election would count it; missing while it is not known.",
			func(r *Report) float64 {
				return valueIf(!r.IsLeader, float64(max(behind(r.Cluster.Status.Optime, r.End.LSN), 0)))
			}).when(func(r *Report) bool { return r.IsLeader || r.End.LSN != 0 }),
		gauge("pgregent_maximum_lag_bytes",
			"The setting maximum_lag_on_failover: a node that lags by more does not take over.",
			func(r *Report) float64 { return float64(r.MaxLag) }),
		boolGauge("pgregent_synchronous_mode", "Value is 1 if commits are to wait for standbys.",
			func(r *Report) bool { return r.Cluster.Config.SynchronousMode != "" }),
		gauge("pgregent_commit_standbys",
			"Number of standbys that have each commit before it is acknowledged, 0 if this node does not lead.",
			commitStandbys),
	}
}

// commitStandbys derives the count from the `sync` key, which never overstates it.
func commitStandbys(r *Report) float64 {
	key, settings := r.Cluster.Sync, r.Cluster.Config
	parameters, _ := settings.PostgreSQL["parameters"].(map[string]any)
	counts := r.IsLeader && settings.SynchronousMode != "" && strings.EqualFold(key.Leader, r.Name) &&
		cluster.WaitsForStandbys(parameters["synchronous_commit"])
	return valueIf(counts, float64(max(len(key.Standbys)-key.Quorum, 0)))
}

// diskMetrics returns the disk space metrics. File systems that could not be inspected are omitted.
func diskMetrics() []Metric {
	disks := func(name, help string, value func(postgres.Disk) uint64) Metric {
		return Metric{Name: name, Kind: "gauge", Help: help, Labels: []string{"disk"},
			read: func(r *Report, _ time.Time) []Sample {
				var all []Sample
				for _, d := range r.Server.Disks {
					all = append(all, Sample{Labels: []string{d.Name}, Value: float64(value(d))})
				}
				return all
			}}
	}
	return []Metric{
		disks("pgregent_disk_free_bytes", "Bytes that PostgreSQL may still write to the file system of its data directory, and of its WAL if that is elsewhere.",
			func(d postgres.Disk) uint64 { return d.Free }),
		disks("pgregent_disk_size_bytes", "Size of that file system.", func(d postgres.Disk) uint64 { return d.Size }),
	}
}

// storeMetrics returns the metrics on DCS calls: their outcomes and latency.
func storeMetrics() []Metric {
	calls := func(r *Report, each func(name string, c dcs.CallStats)) {
		if r.Store == nil {
			return
		}
		for _, name := range slices.Sorted(maps.Keys(r.Store.Calls)) {
			each(string(name), r.Store.Calls[name])
		}
	}
	return []Metric{{
		Name: "pgregent_store_calls_total", Kind: "counter", Help: "Calls to the store by outcome.",
		Labels: []string{"call", "outcome"},
		read: func(r *Report, _ time.Time) (all []Sample) {
			calls(r, func(name string, c dcs.CallStats) {
				for _, outcome := range slices.Sorted(maps.Keys(c.Outcomes)) {
					all = append(all, Sample{Labels: []string{name, string(outcome)},
						Value: float64(c.Outcomes[outcome])})
				}
			})
			return all
		},
	}, {
		Name: "pgregent_store_seconds", Kind: "histogram",
		Help: "How long calls to the store took, whatever their outcome.", Labels: []string{"call"},
		read: func(r *Report, _ time.Time) (all []Sample) {
			calls(r, func(name string, c dcs.CallStats) {
				h := Histogram{Counts: c.Latency.Counts, Sum: c.Latency.Sum.Seconds()}
				for _, b := range c.Latency.Bounds {
					h.Bounds = append(h.Bounds, b.Seconds())
				}
				all = append(all, Sample{Labels: []string{name}, Histogram: &h})
			})
			return all
		},
	}}
}
