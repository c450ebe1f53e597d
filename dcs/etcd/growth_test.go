package etcd

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The rates are those of an idle and of a busy cluster, which fill the default quota in 60 and 17 days.
//
//make:test
func TestForecast(t *testing.T) {
	const day, never = 24 * time.Hour, time.Duration(0)
	for name, c := range map[string]struct {
		perMinute int64
		retention time.Duration // of etcd's own compaction, which runs every hour
		want      time.Duration
	}{
		"idle":                      {perMinute: 25_000, want: 29 * day},
		"busy":                      {perMinute: 86_000, want: 3 * time.Hour},
		"idle with compaction":      {perMinute: 25_000, retention: time.Hour, want: never},
		"very busy with compaction": {perMinute: 860_000, retention: time.Hour, want: never},
	} {
		var g growth
		warnedAfter := never
		for age := time.Duration(0); age < 90*day && warnedAfter == never; age += time.Minute {
			history := age
			if c.retention != 0 && age >= 2*c.retention {
				history = c.retention + age%time.Hour
			}
			noise := int64(age/time.Minute%3) * 40_000
			g.add(usage{at: time.Unix(0, 0).Add(age), inUse: int64(history.Minutes())*c.perMinute + noise, quota: defaultQuota})
			if g.reachesQuotaSoon() {
				warnedAfter = age
			}
		}
		require.InDelta(t, c.want.Hours(), warnedAfter.Hours(), c.want.Hours()/50, name)
	}
}

// AssumeGrowthSince makes the first check of s find that the database was empty at the given time.
func (s *Store) AssumeGrowthSince(at time.Time) { s.space.growth.first.at = at }
