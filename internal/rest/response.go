package rest

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

// cachedStatus is the encoded status of one Report, shared by all health checks until the next Report.
type cachedStatus struct {
	report        *Report
	expiresAt     time.Time // after this time the ages in body are stale
	body          []byte
	contentLength []string // the Content-Length header
}

// responseTimeout is how long a client may take to read a response.
const responseTimeout = 20 * time.Second

// statusCacheTTL limits how stale the ages in a cached status can be.
const statusCacheTTL = 100 * time.Millisecond

// encodedStatus returns the encoded status of r. It encodes it again if the report has changed or the cache has
// expired.
func (a *API) encodedStatus(r *Report, now time.Time) (*cachedStatus, error) {
	if e := a.statusCache.Load(); e != nil && e.report == r && now.Before(e.expiresAt) {
		return e, nil
	}
	b, err := pyvalue.EncodeJSON(newStatusJSON(r, now))
	if err != nil {
		return nil, err
	}
	e := &cachedStatus{report: r, expiresAt: now.Add(statusCacheTTL), body: b, contentLength: []string{strconv.Itoa(len(b))}}
	if r.Writable && now.Before(r.LeaderUntil) && r.LeaderUntil.Before(e.expiresAt) {
		e.expiresAt = r.LeaderUntil // the node stops being writable then
	}
	a.statusCache.Store(e)
	return e, nil
}

func (a *API) writeStatus(x *exchange, code int) *textResponse {
	e, err := a.encodedStatus(x.report, x.now)
	if err != nil {
		return encodingError(err)
	}
	h := x.w.Header()
	h["Content-Type"], h["Content-Length"] = a.jsonContentType, e.contentLength
	x.statusCode = code
	x.w.WriteHeader(code)
	_, _ = x.w.Write(e.body)
	return nil
}

func encodingError(err error) *textResponse {
	return &textResponse{http.StatusInternalServerError, fmt.Sprintf("failed to encode response: %v", err)}
}

// writeJSON sends v as a JSON response with status 200.
func (x *exchange) writeJSON(v any) *textResponse { return x.writeJSONWithCode(http.StatusOK, v) }

func (x *exchange) writeJSONWithCode(code int, v any) *textResponse {
	b, err := pyvalue.EncodeJSON(v)
	if err != nil {
		return encodingError(err)
	}
	return x.writeResponse(code, "application/json", b)
}

// writeText sends w. A nil w means that the handler has already responded. Patroni uses text/html, but 4xx responses
// may echo client input and are sent as plain text so that browsers do not render them.
func (x *exchange) writeText(w *textResponse) {
	if w == nil {
		return
	}
	kind := "text/html"
	if w.code >= http.StatusBadRequest && w.code < http.StatusInternalServerError {
		kind = "text/plain; charset=utf-8"
	}
	x.responseText = w.text
	x.writeResponse(w.code, kind, []byte(w.text))
}

// writeStatusCode sends a response without a body.
func (x *exchange) writeStatusCode(code int) *textResponse { return x.writeResponse(code, "", nil) }

// writeResponse sends a response. It always returns nil, so that handlers can return its result.
func (x *exchange) writeResponse(code int, kind string, b []byte) *textResponse {
	h := x.w.Header()
	if kind != "" {
		h.Set("Content-Type", kind)
		h.Set("X-Content-Type-Options", "nosniff")
	}
	h.Set("Content-Length", strconv.Itoa(len(b)))
	x.statusCode = code
	x.w.WriteHeader(code)
	_, _ = x.w.Write(b)
	return nil
}

// suspendWriteDeadline removes the write deadline before a long wait. Under HTTP/2, its expiry would reset the stream.
func (x *exchange) suspendWriteDeadline() {
	_ = http.NewResponseController(x.w).SetWriteDeadline(time.Time{})
}

// extendWriteDeadline resets the write deadline after a slow handler, which may have exceeded the WriteTimeout of
// NewServer.
func (x *exchange) extendWriteDeadline() {
	// This fails only if there is no connection, as in tests.
	_ = http.NewResponseController(x.w).SetWriteDeadline(time.Now().Add(responseTimeout))
}
