package incident

import (
	"time"

	"github.com/pgregent/pgregent/ha/events"
)

// Phases in which no member acts.
const (
	PhaseNotice  = "notice"          // the time until the next leader begins to act
	PhasePaused  = "paused"          // the part of that time in which the cluster was paused
	PhaseStore   = "dcs-unreachable" // the part in which the next leader could not reach the DCS
	PhaseStandby = "standby-wait"    // see Outage.StandbyWait
)

// clipPhasesToOutage clips the phases of the next leader's operation to the outage that it ended, so that they add up
// to the outage's duration.
func clipPhasesToOutage(o Outage, op events.Event) (phases []events.Phase) {
	at := op.At.Add(-time.Duration(op.Took))
	if at.After(o.Began) {
		phases = append(phases, events.Phase{Name: PhaseNotice, Took: events.Seconds(at.Sub(o.Began))})
	}
	for _, p := range op.Phases {
		from := at
		at = at.Add(time.Duration(p.Took))
		if from.Before(o.Began) {
			from = o.Began
		}
		until := at
		if until.After(o.Ended) {
			until = o.Ended
		}
		if until.After(from) {
			phases = append(phases, events.Phase{Name: p.Name, Took: events.Seconds(until.Sub(from))})
		}
	}
	return phases
}
