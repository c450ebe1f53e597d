package journal

import (
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// failoverObstacles tracks the circumstances that explain why no failover took place.
type failoverObstacles struct {
	pausedSince  time.Time // start of the current pause
	dcsDownSince time.Time // start of the current DCS outage
	dcsFailedAt  time.Time // the last failed read of that outage
}

// minRecordedOutage keeps single failed reads of the DCS out of the log.
const minRecordedOutage = 3 * time.Second

// recordFailoverObstacles records the start and end of a pause, and DCS outages.
func (r *recorder) recordFailoverObstacles(m CycleSnapshot) {
	now := m.wallTime
	switch on := m.Dynamic.Pause; {
	case on && r.pausedSince.IsZero():
		r.pausedSince = now
		r.emit(events.Event{Kind: events.Paused, At: now})
	case !on && !r.pausedSince.IsZero():
		r.emit(events.Event{Kind: events.Paused, Since: r.pausedSince, At: now})
		r.pausedSince = time.Time{}
	}
	r.recordDCSOutage(m, now)
}

// recordDCSOutage tracks failed reads of the DCS, and records an outage when it ends.
func (r *recorder) recordDCSOutage(m CycleSnapshot, now time.Time) {
	// A gap that timeouts of DCS calls cannot explain means that the agent was stalled. It did not try to reach the DCS
	// in that time, so the outage is known to have lasted only until the last failed read.
	maxCycleGap := m.Dynamic.LoopWait + 3*m.Dynamic.RetryTimeout
	if now.Sub(r.dcsFailedAt) > maxCycleGap {
		r.endDCSOutage(r.dcsFailedAt)
	}
	if !m.DCSUnreachable {
		r.endDCSOutage(now)
		return
	}
	r.dcsFailedAt = now
	if r.dcsDownSince.IsZero() {
		r.dcsDownSince = now
	}
}

// endDCSOutage ends the current DCS outage, if there is one.
func (r *recorder) endDCSOutage(at time.Time) {
	if !r.dcsDownSince.IsZero() && at.Sub(r.dcsDownSince) >= minRecordedOutage {
		r.emit(events.Event{Kind: events.DCSUnreachable, Since: r.dcsDownSince, At: at})
	}
	r.dcsDownSince = time.Time{}
}
