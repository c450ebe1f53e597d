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

// limits of a request.
const (
	maxRequest   = 64 << 10
	storeTimeout = 5 * time.Second

	reloadTimeout = 8 * time.Second // a reload may have to ask servers whether they take new passwords
)

// Handler serves a node without access control: see NewHandler.
func Handler(n Node) http.Handler { return NewHandler(n, Options{}) }

// API serves a node's REST API; it is an http.Handler. Answers to questions about the node are made from its last
// Report, once for all who ask until there is another.
type API struct {
	node     Node
	table    map[string]map[string]*Endpoint // by method, then by first segment of the path
	health   Endpoint                        // what no other endpoint is
	settings atomic.Pointer[settings]
	cache    atomic.Pointer[encoded]
	members  memberHosts
	throttle loginThrottle
	views    views
	telling  chan struct{} // holds one value while somebody is told events, and a moment longer
	json     []string      // the header Content-Type
}

// settings are what the Options come to; Configure replaces them as a whole.
type settings struct {
	Options
	users   []user
	allow   []netip.Prefix // Allow, as far as it could be resolved
	audit   *log.Logger
	server  []string // the header Server; nil: from the report
	headers map[string][]string
}

// NewHandler serves a node's REST API with access control, audit log and headers.
func NewHandler(n Node, o Options) *API {
	a := &API{node: n, table: routes(), json: []string{"application/json"},
		telling: make(chan struct{}, 1)}
	a.views.over, a.views.end = context.WithCancel(context.Background())
	a.health = Endpoint{Path: "/primary", open: true, serve: (*API).healthCheck}
	a.Configure(context.Background(), o)
	return a
}

// Configure replaces the options, for a reload of the configuration; requests that run go on with the old ones. Host
// names of Options.Allow are resolved now, for 5 s at most: do not call it where that may not wait. A name that cannot
// be resolved is logged and lets nobody in.
func (a *API) Configure(ctx context.Context, o Options) {
	o.Log, o.Certificates = logqueue.New(o.Log), maps.Clone(o.Certificates) // which the caller may go on changing
	s := &settings{Options: o, users: usersOf(o), allow: resolveAll(ctx, o.Allow, o.Log),
		audit: log.New(o.Audit, "", 0), headers: map[string][]string{}}
	if o.Token != "" {
		s.server = []string{o.Token}
	}
	for k, v := range o.Headers {
		switch k = textproto.CanonicalMIMEHeaderKey(k); k {
		case "Content-Length", "Transfer-Encoding", "Connection", "Trailer": // they belong to the connection
		default:
			s.headers[k] = []string{v}
		}
	}
	a.settings.Store(s)
}

// exchange is one request and its answer.
type exchange struct {
	set    *settings
	report *Report
	now    time.Time
	w      http.ResponseWriter
	req    *http.Request
	end    *Endpoint
	who    caller
	id     string // request id; empty for reading requests without one
	with   any    // what the audit log says of the request's body
	code   int    // of the answer
	answer string // its text, for the audit log
}

func (x *exchange) query() url.Values {
	if x.req.URL.RawQuery == "" {
		return nil
	}
	return x.req.URL.Query()
}

// ServeHTTP dispatches as Patroni does (reference section 2.1): by the first segment of the path; what no endpoint
// knows is a health check for GET, HEAD and OPTIONS, and 501 otherwise.
func (a *API) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	x := &exchange{set: a.settings.Load(), report: a.node.Report(), now: time.Now(), w: w, req: req}
	h := w.Header()
	if h["Server"] = x.set.server; x.set.server == nil {
		h["Server"] = []string{"pgregent/" + x.report.Version}
	}
	for k, v := range x.set.headers {
		h[k] = v
	}
	if id := req.Header.Get("X-Request-Id"); len(id) <= 128 && sane.MatchString(id) {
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

// read answers GET, HEAD and OPTIONS.
func (a *API) read(x *exchange) {
	first := firstSegment(x.req.URL.Path)
	x.end = a.table[http.MethodGet][first]
	if x.end == nil {
		x.end = &a.health
	}
	login := loginAccepted
	if x.set.ProtectReads || !x.end.open { // public health checks never look at credentials
		login = a.login(x)
	}
	if x.set.ProtectReads && !a.mayRead(x, login) {
		return
	}
	if x.req.Method != http.MethodGet && !x.end.open {
		a.head(x, first)
		return
	}
	x.say(x.end.serve(a, x))
}

// mayRead asks for any role where reading is protected. Health checks go on without one, but say only yes or no.
func (a *API) mayRead(x *exchange, login loginResult) bool {
	if x.who.role >= RoleRead {
		return true
	}
	if x.end == &a.health {
		x.status(health(x.report, x.req.URL.Path, x.query(), x.now))
		return false
	}
	if x.end.open {
		return true
	}
	x.say(x.set.authorize(x, login, RoleRead))
	return false
}

// head answers HEAD and OPTIONS of a document with the status of its GET, where Patroni says 503: probes
// use them (docs/rest.md).
func (a *API) head(x *exchange, first string) {
	switch c := x.report.Cluster; {
	case first == "config" && (!c.Config.Present || c.Config.Err != nil), first == "failsafe" && !c.Failsafe.Present:
		x.status(http.StatusBadGateway)
	default:
		x.status(http.StatusOK)
	}
}

// change dispatches what changes something, behind the access control, and leaves a line in the audit log.
func (a *API) change(x *exchange) {
	first := firstSegment(x.req.URL.Path)
	x.end = a.table[x.req.Method][first]
	if x.end == nil {
		x.w.Header().Set("Allow", a.methodsOf(first))
		// patronictl looks for this sentence (reference section 2.1).
		x.say(&words{http.StatusNotImplemented,
			"Error code: 501\nMessage: Unsupported method.\nError code explanation: 501 - Server does not support this operation."})
		return
	}
	if x.id == "" {
		x.id = fmt.Sprintf("%016x", rand.Uint64())
		x.w.Header()["X-Request-Id"] = []string{x.id}
	}
	defer x.record()
	no := x.set.admit(a, x)
	if no == nil {
		no = x.end.serve(a, x)
	}
	x.say(no)
}

// reload answers as Patroni does, and below it says what does not count yet. A configuration that cannot be used is
// refused.
func (a *API) reload(x *exchange) *words {
	// nobody has to wait for it
	ctx, cancel := context.WithTimeout(context.WithoutCancel(x.req.Context()), reloadTimeout)
	defer cancel()
	remarks, err := a.node.Reload(ctx)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) { // after that time it goes on
		return &words{http.StatusUnprocessableEntity, "the configuration was not reloaded: " + err.Error()}
	}
	return &words{http.StatusAccepted, strings.Join(append([]string{"reload scheduled"}, remarks...), "\n")}
}

// healthCheck answers every path that is no document: with the status, or with a status line only.
func (a *API) healthCheck(x *exchange) *words {
	code := health(x.report, x.req.URL.Path, x.query(), x.now)
	if x.req.Method != http.MethodGet {
		return x.status(code)
	}
	return a.answerStatus(x, code)
}

// cluster is GET /cluster: it always reads the store.
func (a *API) cluster(x *exchange) *words {
	c, no := a.readCluster(x, http.StatusBadGateway)
	if no != nil {
		return no
	}
	return x.json(ViewCluster(c, x.report.Scope))
}

// overview is GET /overview.
func (a *API) overview(x *exchange) *words {
	ctx, cancel := context.WithTimeout(x.req.Context(), storeTimeout)
	defer cancel()
	o, err := a.node.Overview(ctx)
	if err != nil {
		return &words{http.StatusBadGateway, err.Error()}
	}
	return x.json(o)
}

// events is GET /events.
func (a *API) events(x *exchange) *words {
	since := time.Time{}
	if text := x.query().Get("since"); text != "" {
		at, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return &words{http.StatusBadRequest, "since is no time like 2006-01-02T15:04:05Z"}
		}
		since = at
	}
	newest := 0
	if text := x.query().Get("newest"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return &words{http.StatusBadRequest, "newest is no number of events"}
		}
		newest = n
	}
	// All of them are a megabyte, and read from the disk: whoever asks again and again waits, so that it takes no more
	// than a fifth of a processor.
	select {
	case a.telling <- struct{}{}:
	case <-x.req.Context().Done():
		return &words{http.StatusServiceUnavailable, "too many ask for events"}
	}
	began := time.Now()
	answer := x.write(http.StatusOK, "application/json", list(a.node.Events(since, newest)))
	time.AfterFunc(4*time.Since(began), func() { <-a.telling })
	return answer
}

// list makes one JSON document of events.
func list(told events.Lines) []byte {
	all := append(make([]byte, 0, len(told)+bytes.Count(told, []byte("\n"))+2), '[')
	for line := range bytes.Lines(told) {
		if len(all) > 1 {
			all = append(all, ',')
		}
		all = append(all, line...)
	}
	return append(all, ']')
}

func (a *API) history(x *exchange) *words {
	lines := [][]any{}
	for _, l := range x.report.Cluster.History.Lines {
		lines = append(lines, l.Row())
	}
	return x.json(lines)
}

func (a *API) getFailsafe(x *exchange) *words {
	if !x.report.Cluster.Failsafe.Present {
		return &words{http.StatusBadGateway, "failsafe mode is off"}
	}
	return x.json(x.report.Cluster.Failsafe.Members)
}

func (a *API) metrics(x *exchange) *words {
	return x.write(http.StatusOK, "text/plain", metrics(x.report, x.now))
}

// sane is a request id that may go into headers and logs.
var sane = regexp.MustCompile(`^[0-9A-Za-z._:-]+$`) //nolint:gochecknoglobals // compiled once
