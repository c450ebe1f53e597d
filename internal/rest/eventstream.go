package rest

import (
	"net/http"
	"time"
)

const eventStreamContentType = "text/event-stream"

// beginEventStream sets the headers of a stream of server-sent events.
func (x *exchange) beginEventStream() *http.ResponseController {
	h := x.w.Header()
	h.Set("Content-Type", eventStreamContentType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // disable buffering in nginx
	x.statusCode = http.StatusOK
	return http.NewResponseController(x.w)
}

// untilNextTick returns the time until the next multiple of interval. All streams use the same instants, so that the process
// wakes up once for all of them.
func (a *API) untilNextTick(interval time.Duration) time.Duration {
	return interval - time.Since(a.startedAt)%interval
}
