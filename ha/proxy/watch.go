package proxy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pgregent/pgregent/internal/security/clustertoken"
	"github.com/pgregent/pgregent/internal/sys/parallel"
	"github.com/pgregent/pgregent/internal/wire/topology"
)

// unlistedRetention is how long a Watcher keeps trying an address that the cluster no longer lists. The cluster lists only
// running members, and one that has stopped may be the only one to return.
const unlistedRetention = time.Hour

// WatchConfig configures [Watch]. Set either Token or URLs.
type WatchConfig struct {
	// Token is the output of pgregent token create --proxy. It holds the members' addresses and identifies the cluster's CA.
	Token string

	// URLs are the REST APIs of one or more data members, such as https://10.0.0.1:8008. Their paths are ignored. The other
	// members are discovered. If all URLs use https, members that advertise http are not contacted.
	URLs []string
	// Username and Password are sent with requests to URLs and to the discovered members. They need the role read.
	Username, Password string
	// Client sends those requests. Its Timeout and CheckRedirect are ignored. If it is nil, servers are verified against the
	// system's roots. Watch uses a copy of its *http.Transport that refuses the certificate of a witness, whose common name is
	// pgregent-witness. Any other RoundTripper, and a transport that sets DialTLSContext, must refuse that certificate itself.
	Client *http.Client

	// Name identifies this program in pgregent check and on the status page. It defaults to the host name.
	Name string
	// HasPool asks the leader to announce planned stops of the primary in Topology.Cutover, and to wait up to 2 s for
	// [Watcher.SetPaused] before each, and for [Watcher.SetPrepared] before that. Set it if the program can let its open transactions
	// finish and hold new ones. It requires Token, or a user or client certificate with the role operator.
	HasPool bool
	// StateFile, if not empty, is where the Watcher saves the members' addresses, the trusted CAs and the latest term. With it,
	// a restarted program finds a cluster whose members or CA have been replaced since the token was created. It holds no
	// secrets. Its contents are ignored if they were saved with another token or other URLs.
	StateFile string
	// Log receives changes of the streams. Nil discards them.
	Log *slog.Logger
}

// Watcher is a [Source] that follows a cluster through GET /topology of all its data members. It needs no access to the DCS, and
// works while any member responds. If none does, the topology has no servers, because their roles may have changed. If the members
// refuse its credentials, it follows those that it knows through their health checks. Its methods are safe for concurrent use.
type Watcher struct {
	id, name string
	hasPool  bool
	client   *memberClient
	seeds    []string // the addresses from the configuration, which are never forgotten
	log      *slog.Logger

	cancel  context.CancelFunc
	running sync.WaitGroup
	unsaved chan struct{} // signals a change of state
	unmoved atomic.Int64  // see SetUnmoved

	mu                     sync.Mutex
	view                   *topology.View
	listedAt               map[string]time.Time // when each URL that has a stream was last listed
	failures               map[string]error     // the latest error of each listed URL that has no stream
	health                 healthChecks
	cutovers, preparations announcements
	state                  savedState
	current                Topology
	changed                chan struct{}
	heardAt                time.Time // when a stream was last open, or the Watcher started
	warnedAt               time.Time // when warnIfUninformed last logged
}

// Watch starts to follow a cluster until ctx is done or [Watcher.Close] is called. It does not wait for the members: the
// topology is empty until one responds. It fails if the configuration is invalid or the state file cannot be used. Later
// errors, such as a revoked token, are logged, and the Watcher keeps trying.
func Watch(ctx context.Context, c WatchConfig) (*Watcher, error) {
	w := &Watcher{
		id:       rand.Text()[:12],
		name:     c.Name,
		hasPool:  c.HasPool,
		log:      cmp.Or(c.Log, slog.New(slog.DiscardHandler)),
		unsaved:  make(chan struct{}, 1),
		listedAt: map[string]time.Time{},
		failures: map[string]error{},
		health:   healthChecks{byURL: map[string]topology.Member{}},
		changed:  make(chan struct{}),
		heardAt:  time.Now(),
	}
	if w.name == "" {
		w.name, _ = os.Hostname() // The members also show the address.
	}
	origin, err := w.configure(c)
	if err != nil {
		return nil, fmt.Errorf("proxy: %w", err)
	}
	w.state = savedState{Origin: origin}
	if c.StateFile != "" {
		if err := w.loadState(c.StateFile); err != nil {
			return nil, fmt.Errorf("proxy: %w", err)
		}
	}
	w.client.trust(w.state.CACertificates)
	w.view = topology.NewView(w.state.Term)

	ctx, w.cancel = context.WithCancel(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.update(ctx)
	if c.StateFile != "" {
		w.running.Go(func() { w.keepStateSaved(ctx, c.StateFile) })
	}
	return w, nil
}

// configure sets the client and the seeds. origin identifies the token or the URLs.
func (w *Watcher) configure(c WatchConfig) (origin string, err error) {
	switch {
	case (c.Token == "") == (len(c.URLs) == 0):
		return "", errors.New("set either WatchConfig.Token or WatchConfig.URLs")
	case c.Token != "" && (c.Client != nil || c.Username != ""):
		return "", errors.New("WatchConfig.Client and Username apply only to URLs, not to a token")
	case c.Token != "":
		token, err := clustertoken.Parse(clustertoken.Proxy, c.Token)
		if err != nil {
			return "", err
		}
		for _, server := range token.Servers {
			w.seeds = append(w.seeds, "https://"+server)
		}
		w.client = newTokenClient(token)
		return "token " + token.ID, nil
	}
	requireTLS := true
	for i, text := range c.URLs {
		u, err := url.Parse(text)
		isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
		switch { // The errors omit the URL, which may contain a password.
		case !isHTTP || u.Host == "":
			return "", fmt.Errorf("URL %d is invalid, expected a form such as https://10.0.0.1:8008", i+1)
		case u.User != nil:
			return "", fmt.Errorf("URL %d contains a user name; set the user name and the password separately", i+1)
		}
		requireTLS = requireTLS && u.Scheme == "https"
		w.seeds = append(w.seeds, u.Scheme+"://"+u.Host)
	}
	w.client = newUserClient(c, requireTLS)
	return strings.Join(slices.Sorted(slices.Values(w.seeds)), ","), nil
}

// Topology implements [Source].
func (w *Watcher) Topology() (Topology, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current, w.changed
}

// Close ends the streams and returns when the state file is up to date. The topology no longer changes afterward.
func (w *Watcher) Close() {
	w.cancel()
	w.running.Wait()
}

// receive records a snapshot from the member at url.
func (w *Watcher) receive(ctx context.Context, url string, s topology.Snapshot) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	// The address of a former member may have been given to another cluster that accepts the same credentials.
	if w.state.Scope != "" && s.Scope != w.state.Scope {
		return fmt.Errorf("the member belongs to cluster %q, not %q", s.Scope, w.state.Scope)
	}
	delete(w.failures, url)
	delete(w.health.byURL, url)
	w.recordAnnouncements(ctx, url, s)
	w.view.Receive(url, s)
	w.update(ctx)
	return nil
}

// lose records that the stream from the member at url has failed with err. It reports whether the cluster still lists the
// member, and whether to try again.
func (w *Watcher) lose(ctx context.Context, url string, err error) (isListed, retry bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Err() != nil {
		return false, false
	}
	if len(w.view.Current()) > 0 {
		w.heardAt = time.Now()
	}
	w.recordAnnouncements(ctx, url, topology.Snapshot{})
	w.view.Lose(url)
	isListed = len(w.state.URLs) == 0 || slices.Contains(w.state.URLs, url)
	if isListed {
		w.failures[url] = err
	} else {
		delete(w.failures, url)
	}
	retry = isListed || slices.Contains(w.seeds, url) || time.Since(w.listedAt[url]) < unlistedRetention
	if !retry || causeOf(err) != causeCredentials {
		delete(w.health.byURL, url)
	}
	if !retry {
		delete(w.listedAt, url)
		w.view.Forget(url)
	}
	w.update(ctx)
	return isListed, retry
}

// warnIfUninformed logs once a minute while no member has a stream open.
// The caller's own failure must have been recorded by lose.
func (w *Watcher) warnIfUninformed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	isUninformed := len(w.view.Current()) == 0 && time.Since(w.heardAt) >= uninformedWarningDelay
	if !isUninformed || time.Since(w.warnedAt) < time.Minute {
		return
	}
	w.warnedAt = time.Now()
	url, err := mostInformativeFailure(w.failures)
	w.log.Error("no member reports the topology",
		"url", url, "error", err, "remedy", causeOf(err).remedy(w.client.token != nil))
}

// update derives everything else from the view. The caller holds w.mu.
func (w *Watcher) update(ctx context.Context) {
	routes := w.view.Routes()
	state := w.state.updatedFrom(w.view, routes.Term)
	w.publish(routes, state.CACertificates)

	if !slices.EqualFunc(state.CACertificates, w.state.CACertificates, bytes.Equal) {
		w.client.trust(state.CACertificates)
	}
	if !reflect.DeepEqual(state, w.state) {
		w.state = state
		parallel.Notify(w.unsaved)
	}
	for _, url := range slices.Concat(w.seeds, state.URLs) {
		if _, isFollowed := w.listedAt[url]; !isFollowed {
			w.running.Go(func() { w.follow(ctx, url) })
		}
		w.listedAt[url] = time.Now()
	}
}

func (w *Watcher) publish(routes topology.Routes, cas [][]byte) {
	routes, checkURL := w.verifiedRoutes(routes)
	server := func(m topology.Member) Server {
		return Server{Name: m.Name, Address: m.Address, Site: m.Site, Lag: m.Lag, Impaired: m.Impaired}
	}
	next := Topology{Primary: server(routes.Primary), Term: routes.Term.ID(), Leader: routes.Term.Leader, Cutover: routes.Cutover,
		Preparing: routes.Preparing, Candidate: server(routes.Candidate)}
	if checkURL != "" {
		next.primaryCheck = primaryCheck{w, checkURL}
	}
	for _, der := range cas {
		next.CACertificates += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	for _, m := range routes.Standbys {
		next.Standbys = append(next.Standbys, server(m))
	}
	if reflect.DeepEqual(next, w.current) {
		return
	}
	w.current = next
	close(w.changed)
	w.changed = make(chan struct{})
}
