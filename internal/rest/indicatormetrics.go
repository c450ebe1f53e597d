package rest

import (
	"github.com/pgregent/pgregent/internal/pg/feature"
)

// indicatorMetrics returns the metrics for feature.Indicators. They are absent while there is no current sample.
func indicatorMetrics() []Metric {
	isCurrent := func(r *Report) bool {
		sample := feature.StatusOf(r.Server).Indicators
		return r.Server.Responding && sample != nil && sample.Error == ""
	}
	indicator := func(name, help string, value func(*feature.Indicators) float64) Metric {
		return gauge(name, help+" Sampled once a minute.", func(r *Report) float64 { return value(feature.StatusOf(r.Server).Indicators) }).onlyWhen(isCurrent)
	}
	return []Metric{
		indicator("pgregent_xid_age", "Age of the oldest unfrozen transaction ID. PostgreSQL refuses writes shortly before 2^31.",
			func(i *feature.Indicators) float64 { return float64(i.XIDAge.Age) }),
		indicator("pgregent_multixact_age", "Age of the oldest multixact ID. PostgreSQL refuses new ones shortly before 2^31.",
			func(i *feature.Indicators) float64 { return float64(i.MultiXactAge.Age) }),
		indicator("pgregent_multixact_members_used_ratio", "Used fraction of the space for multixact members; 0 from PostgreSQL 19 on.",
			func(i *feature.Indicators) float64 { return i.MultiXactMembersUsed }),
		indicator("pgregent_autovacuum_enabled", "Whether autovacuum and track_counts are on.",
			func(i *feature.Indicators) float64 { return valueIf(i.AutovacuumDisabledBy == "", 1) }),
		indicator("pgregent_connections", "Number of client sessions.",
			func(i *feature.Indicators) float64 { return float64(i.Connections) }),
		indicator("pgregent_connection_limit", "Number of sessions at which ordinary users are refused.",
			func(i *feature.Indicators) float64 { return float64(i.ConnectionLimit) }),
		indicator("pgregent_checksum_failed", "Whether PostgreSQL has read a damaged page since the last pgregent check --deep.",
			func(i *feature.Indicators) float64 { return valueIf(!i.ChecksumFailedAt.IsZero(), 1) }),
		indicator("pgregent_stale_collations", "Number of collations in use whose library has another version than the catalog records.",
			func(i *feature.Indicators) float64 { return float64(len(i.StaleCollations)) }),
		indicator("pgregent_sequence_used_ratio", "Used fraction of the sequence that is closest to its end; 0 on a standby.",
			func(i *feature.Indicators) (used float64) {
				for _, sequence := range i.Sequences {
					used = max(used, sequence.Used)
				}
				return used
			}),
	}
}
