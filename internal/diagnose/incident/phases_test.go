package incident

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/events"
)

// The phases add up to the outage's duration, regardless of when the next leader's operation began and ended.
func TestPhases(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	phase := func(name string, s int) events.Phase {
		return events.Phase{Name: name, Took: events.Seconds(time.Duration(s) * time.Second)}
	}
	o := Outage{Began: at(100), Ended: at(110)}
	op := func(began int) events.Event {
		return events.Event{At: at(began), Phases: []events.Phase{phase("acquiring", 3), phase("promote", 4), phase("observe", 5)}}
	}
	require.Equal(t, []events.Phase{phase(PhaseNotice, 2), phase("acquiring", 3), phase("promote", 4), phase("observe", 1)},
		clipPhasesToOutage(o, op(102)))
	require.Equal(t, []events.Phase{phase("acquiring", 1), phase("promote", 4), phase("observe", 5)}, clipPhasesToOutage(o, op(98)))
	require.Equal(t, []events.Phase{phase("acquiring", 3), phase("promote", 4), phase("observe", 3)}, clipPhasesToOutage(o, op(100)))
}
