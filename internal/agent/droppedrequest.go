package agent

import "time"

const (
	droppedRequestSubject = "dropped request"

	// droppedRequestRetention is how long a dropped request is reported, unless the operator makes another one.
	droppedRequestRetention = 10 * time.Minute
)

// reportDropped reports a request that was accepted and cannot be carried out. Its sender no longer waits for an
// answer, so it is shown as a problem of the member.
func (w *requests) reportDropped(prefix, why string) {
	w.droppedAt = w.host.Now()
	w.problems.set(droppedRequestSubject, prefix+why+"; repeat the request if it is still needed")
}

func (w *requests) clearDropped() { w.problems.set(droppedRequestSubject, "") }
