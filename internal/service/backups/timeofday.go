package backups

import (
	"time"

	"github.com/pgregent/pgregent/postgres/backup"
)

const day = 24 * time.Hour

// nextRun returns when a backup is due that last began at the given time. With a time of day in p, which must be valid, it is
// the first such time that keeps the interval from being exceeded. A backup by hand then does not move the schedule.
func nextRun(p backup.Policy, last time.Time, interval time.Duration) time.Time {
	if p.At == "" {
		return last.Add(interval)
	}
	clock, _ := p.TimeOfDay()
	zone, err := time.LoadLocation(p.Zone)
	if err != nil { // Another member has validated the zone. A backup at the wrong hour is better than none.
		zone = time.UTC
	}
	// Days are counted in the calendar, because those on which the clocks change do not have 24 hours.
	year, month, date := last.In(zone).Date()
	on := func(date int) time.Time {
		return time.Date(year, month, date, clock.Hour(), clock.Minute(), 0, 0, zone)
	}
	if on(date).After(last) {
		date--
	}
	if interval >= day {
		return on(date + int(interval/day))
	}
	next := on(date).Add(last.Sub(on(date)).Truncate(interval) + interval)
	if tomorrow := on(date + 1); tomorrow.Before(next) {
		return tomorrow
	}
	return next
}
