package rest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/textproto"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/internal/logqueue"
)

// Request limits.
const (
	maxRequest   = 64 << 10
	storeTimeout = 5 * time.Second

	reloadTimeout = 8 * time.Second // a reload may have to test new passwords against servers
)

// Handler returns a handler for n without access control. See [NewHandler].
func Handler(n Node) http.Handler { return NewHandler(n, Options{}) }

// API is the http.Handler for a node's REST API. It serves status requests from the node's latest Report and shares the
// encoded result among requests.
type API struct {
	node      Node
	table     map[string]map[string]*Endpoint // by method, then by first segment of the path
	health    Endpoint                        // the fallback for unknown paths
	settings  atomic.Pointer[settings]
	cache     atomic.Pointer[cachedStatus]
	members   memberHosts
	throttle  loginThrottle
	views     views
	inspector inspector
	eventsSem chan struct{} // semaphore held while GET /events is served, and for a cooldown afterward
	json      []string      // the Content-Type header
}

// settings holds the processed Options. Configure replaces it atomically.
type settings struct {
	Options
	users   []user
	allow   []netip.Prefix // the resolvable entries of Allow
	audit   *log.Logger
	server  []string // the Server header; nil to derive it from the report
	headers map[string][]string
}

// NewHandler returns the REST API of n, with the access control, audit log and headers that o specifies.
func NewHandler(n Node, o Options) *API {
	a := &API{node: n, table: routes(), json: []string{"application/json"},
		eventsSem: make(chan struct{}, 1)}
	a.views.ctx, a.views.cancel = context.WithCancel(context.Background())
	a.health = Endpoint{Path: "/primary", open: true, serve: (*API).healthCheck}
	a.Configure(context.Background(), o)
	return a
}

// Configure replaces the options after a configuration reload. Requests in progress keep the old options. Configure may
// block for up to 5 s while it resolves the host names in Options.Allow. A name that cannot be resolved is logged and
// matches no client.
func (a *API) Configure(ctx context.Context, o Options) {
	o.Log, o.Certificates = logqueue.New(o.Log), maps.Clone(o.Certificates) // the caller may modify its map
	s := &settings{Options: o, users: usersOf(o), allow: resolveAll(ctx, o.Allow, o.Log),
		audit: log.New(o.Audit, "", 0), headers: map[string][]string{}}
	if o.Token != "" {
		s.server = []string{o.Token}
	}
	for k, v := range o.Headers {
		switch k = textproto.CanonicalMIMEHeaderKey(k); k {
		case "Content-Length", "Transfer-Encoding", "Connection", "Trailer": // net/http manages these
		default:
			s.headers[k] = []string{v}
		}
	}
	a.settings.Store(s)
}

// exchange holds the state of one request and its response.
type exchange struct {
	settings     *settings
	report       *Report
	now          time.Time
	w            http.ResponseWriter
	req          *http.Request
	endpoint     *Endpoint
	caller       caller
	id           string // request ID; empty for read requests that bring none
	auditDetails any    // summary of the request body for the audit log
	code         int    // response status code
	responseText string // response text for the audit log
}

func (x *exchange) query() url.Values {
	if x.req.URL.RawQuery == "" {
		return nil
	}
	return x.req.URL.Query()
}

// ServeHTTP routes requests by the first path segment, as Patroni does. An unknown path is a health check for GET, HEAD
// and OPTIONS, and returns 501 otherwise.
func (a *API) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	x := &exchange{settings: a.settings.Load(), report: a.node.Report(), now: time.Now(), w: w, req: req}
	h := w.Header()
	if h["Server"] = x.settings.server; x.settings.server == nil {
		h["Server"] = []string{"pgregent/" + x.report.Version}
	}
	for k, v := range x.settings.headers {
		h[k] = v
	}
	if id := req.Header.Get("X-Request-Id"); len(id) <= 128 && validRequestID.MatchString(id) {
		x.id = id
		h["X-Request-Id"] = []string{x.id}
	}
	switch req.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions:
		a.read(x)
	default:
		a.change(x)
	}
}

// read handles GET, HEAD and OPTIONS.
func (a *API) read(x *exchange) {
	first := firstSegment(x.req.URL.Path)
	x.endpoint = a.table[http.MethodGet][first]
	if x.endpoint == nil {
		x.endpoint = &a.health
	}
	login := loginAccepted
	if x.settings.ProtectReads || !x.endpoint.open { // public health checks never look at credentials
		login = a.login(x)
	}
	protected := x.settings.ProtectReads || x.endpoint.Role != RoleNone
	if protected && !a.mayRead(x, login) {
		return
	}
	if x.req.Method != http.MethodGet && !x.endpoint.open {
		a.head(x, first)
		return
	}
	x.writeText(x.endpoint.serve(a, x))
}

// mayRead requires the role read, and responds itself if it returns false. Callers without a role get only the status
// code of a health check.
func (a *API) mayRead(x *exchange, login loginResult) bool {
	if x.caller.role >= RoleRead {
		return true
	}
	if x.endpoint == &a.health {
		x.status(health(x.report, x.req.URL.Path, x.query(), x.now))
		return false
	}
	if x.endpoint.open {
		return true
	}
	x.writeText(x.settings.authorize(x, login, RoleRead))
	return false
}

// head responds to HEAD and OPTIONS on a JSON endpoint with the status code that GET would return. Patroni returns 503
// here, but probes use these methods (see docs/rest.md).
func (a *API) head(x *exchange, first string) {
	switch c := x.report.Cluster; {
	case first == "config" && (!c.Config.Present || c.Config.Err != nil), first == "failsafe" && !c.Failsafe.Present:
		x.status(http.StatusBadGateway)
	default:
		x.status(http.StatusOK)
	}
}

// change handles state-changing requests. It applies access control and writes the audit log.
func (a *API) change(x *exchange) {
	first := firstSegment(x.req.URL.Path)
	x.endpoint = a.table[x.req.Method][first]
	if x.endpoint == nil {
		x.w.Header().Set("Allow", a.methodsOf(first))
		// patronictl matches this text.
		x.writeText(&textResponse{http.StatusNotImplemented,
			"Error code: 501\nMessage: Unsupported method.\nError code explanation: 501 - Server does not support this operation."})
		return
	}
	if x.id == "" {
		x.id = fmt.Sprintf("%016x", rand.Uint64())
		x.w.Header()["X-Request-Id"] = []string{x.id}
	}
	defer x.record()
	rejection := x.settings.admit(a, x)
	if rejection == nil {
		rejection = x.endpoint.serve(a, x)
	}
	x.writeText(rejection)
}

// reload handles POST /reload. The response is Patroni's, followed by the changes that have not taken effect. An
// invalid configuration is rejected.
func (a *API) reload(x *exchange) *textResponse {
	// The reload continues if the client disconnects.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(x.req.Context()), reloadTimeout)
	defer cancel()
	messages, err := a.node.Reload(ctx)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) { // after a timeout the reload continues in the background
		return &textResponse{http.StatusUnprocessableEntity, "the configuration was not reloaded: " + err.Error()}
	}
	return &textResponse{http.StatusAccepted, strings.Join(append([]string{"reload scheduled"}, messages...), "\n")}
}

// healthCheck handles every path that has no other endpoint. Only GET returns the status body.
func (a *API) healthCheck(x *exchange) *textResponse {
	code := health(x.report, x.req.URL.Path, x.query(), x.now)
	if x.req.Method != http.MethodGet {
		return x.status(code)
	}
	return a.writeStatus(x, code)
}

// cluster handles GET /cluster. It always reads the DCS.
func (a *API) cluster(x *exchange) *textResponse {
	c, rejection := a.readCluster(x, http.StatusBadGateway)
	if rejection != nil {
		return rejection
	}
	return x.json(ViewCluster(c, x.report.Scope))
}

// overview handles GET /overview.
func (a *API) overview(x *exchange) *textResponse {
	ctx, cancel := context.WithTimeout(x.req.Context(), storeTimeout)
	defer cancel()
	o, err := a.node.Overview(ctx)
	if err != nil {
		return &textResponse{http.StatusBadGateway, err.Error()}
	}
	return x.json(o)
}

// events handles GET /events.
func (a *API) events(x *exchange) *textResponse {
	since := time.Time{}
	if text := x.query().Get("since"); text != "" {
		at, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return &textResponse{http.StatusBadRequest, "since: must be an RFC 3339 timestamp, such as 2006-01-02T15:04:05Z"}
		}
		since = at
	}
	newest := 0
	if text := x.query().Get("newest"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return &textResponse{http.StatusBadRequest, "newest: must be a positive integer"}
		}
		newest = n
	}
	// The full log is about a megabyte and is read from disk. Serialize requests and add a cooldown, so that they use
	// at most a fifth of a CPU.
	select {
	case a.eventsSem <- struct{}{}:
	case <-x.req.Context().Done():
		return &textResponse{http.StatusServiceUnavailable, "too many concurrent requests for events; try again later"}
	}
	began := time.Now()
	response := x.write(http.StatusOK, "application/json", eventArray(a.node.Events(since, newest)))
	time.AfterFunc(4*time.Since(began), func() { <-a.eventsSem })
	return response
}

// eventArray converts JSON lines to a JSON array.
func eventArray(lines events.Lines) []byte {
	all := append(make([]byte, 0, len(lines)+bytes.Count(lines, []byte("\n"))+2), '[')
	for line := range bytes.Lines(lines) {
		if len(all) > 1 {
			all = append(all, ',')
		}
		all = append(all, line...)
	}
	return append(all, ']')
}

func (a *API) history(x *exchange) *textResponse {
	lines := [][]any{}
	for _, l := range x.report.Cluster.History.Lines {
		lines = append(lines, l.Row())
	}
	return x.json(lines)
}

func (a *API) getFailsafe(x *exchange) *textResponse {
	if !x.report.Cluster.Failsafe.Present {
		return &textResponse{http.StatusBadGateway, "failsafe mode is off"}
	}
	return x.json(x.report.Cluster.Failsafe.Members)
}

func (a *API) metrics(x *exchange) *textResponse {
	return x.write(http.StatusOK, "text/plain", metrics(x.report, x.now))
}

// validRequestID matches request IDs that are safe in headers and logs.
var validRequestID = regexp.MustCompile(`^[0-9A-Za-z._:-]+$`)
