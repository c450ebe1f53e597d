package incident

import (
	"fmt"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/wire/eventlog"
)

// explainRestoreInPlace corrects the report on an outage in which a restore in place was committed or abandoned. The
// argument next is nil if no member has taken over yet.
func (h *history) explainRestoreInPlace(o *Outage, last term, next *term) {
	until := h.now
	if next != nil {
		until = next.from
	}
	var abandoned *events.Event
	for e := range h.eventsSince(o.Began.Add(-outageMargin), eventlog.Restored, eventlog.RestoreAbandoned) {
		if e.At.After(until.Add(outageMargin)) {
			break
		}
		// A restore stays committed until the standbys follow, so its event can also fall into a later outage.
		isOnNewTimeline := next == nil || next.timeline >= e.Timeline
		switch {
		case e.Kind == eventlog.RestoreAbandoned:
			abandoned = e
		case last.timeline < e.Timeline && isOnNewTimeline:
			o.Reason, o.Cause = eventlog.ReasonRestoring, "an operator restored the cluster in place to "+e.Detail
			o.Loss = Loss{Text: fmt.Sprintf("the commits after the target (%s) were discarded", e.Detail)}
			if next == nil {
				return
			}
			if o.Kind = KindRestore; next.member != last.member {
				o.Cause += fmt.Sprintf("; %s took over from %s during the cutover", next.member, last.member)
			}
			return
		}
	}
	if abandoned != nil {
		o.Cause += "; the restore in place was abandoned: " + abandoned.Detail
	}
}
