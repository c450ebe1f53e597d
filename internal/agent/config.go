// Package agent runs one member of a highly available PostgreSQL cluster: Node looks at the store, its PostgreSQL and its
// peers, lets package policy decide, and acts.
//
// One goroutine decides. It waits for nothing but store calls; PostgreSQL and the peers are observed beside it, and
// long work (a base backup, a start, a promotion) is a task that it watches and can cancel. Only this goroutine renews
// the lease, so a hung loop loses it (hazard A2).
//
// The package contains no rule about who may lead: that is policy. It contains no lease arithmetic: that is
// lease.Lease. It never forks or kills a postmaster: the guard (package fence) does.
package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/ha/events"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/logqueue"
	"github.com/pgregent/pgregent/postgres"
)

// Config is what a Node is made of. Name, Scope, Store and Postgres are required.
type Config struct {
	// Name is this member's name: unique in the cluster, without a slash.
	Name string
	// Scope is the cluster's name, the same for all members: they answer nobody from another one.
	Scope string
	// APIURL is where the other members reach this node's REST API: http(s)://host:port/patroni. Without it the node
	// can lead, but no other node can ask it, so it loses every election that another can win.
	APIURL string
	// ConnURL is where clients and replicas reach this PostgreSQL: postgres://host:port/postgres. Empty: what the
	// Controller says (postgres.Places).
	ConnURL string
	// ProxyURL is published for discovery only.
	ProxyURL string

	// Store is the caller's to close, once Run has returned.
	Store    dcs.Store
	Postgres postgres.Controller

	// StateDir holds what must survive a restart and does not belong into the data directory: the guard's socket,
	// the promotions this node knows. Empty: what the Controller says (postgres.Places).
	StateDir string
	// GuardProgram starts the guard; nil re-executes this program, whose main must begin with fence.Main().
	GuardProgram []string
	// Fence are the guard's optional rungs, and what it does when this program was killed (AwaitAgent). DataDir is the
	// Controller's, and the addresses of Callbacks are added.
	Fence fence.Options
	// FenceRequired refuses to lead when the guard cannot promise that a primary ends by its deadline.
	FenceRequired bool
	// Guard replaces the guard, in tests. nil: a guard in StateDir.
	Guard Guard

	// Peers asks other members; nil: a client without credentials.
	Peers Peers

	// Callbacks make the outside agree with what this member is: a DNS name, a virtual IP.
	Callbacks []callbacks.Callback
	// BeforeDemotion is called before a primary is stopped in order: for a switchover, for a restart, and at the end of
	// Run. Whoever holds clients back does so here, and lets them go on by one of the Callbacks. Its context ends after
	// ten seconds, or when a fence cannot wait; an error is logged and changes nothing. nil: nobody is told.
	BeforeDemotion func(context.Context) error
	// Scripts run before a promotion and before an orderly stop; nil: none, and a dynamic configuration that names
	// one keeps this node from leading.
	Scripts Scripts
	// Tags are this member's tags (reference section 4.8).
	Tags cluster.Tags

	// NoBootstrap keeps this node from creating a new cluster.
	NoBootstrap bool
	// Bootstrap is the dynamic configuration that a new cluster gets. Missing ttl, loop_wait and retry_timeout become
	// 8, 2 and 3, with which a lost leader is replaced in under ten seconds. Times are whole numbers of seconds. New
	// refuses what cannot be used.
	Bootstrap map[string]any
	// JoinAnyway has New take a Bootstrap that cannot be used, for a file that nobody has needed since the cluster was
	// created: this node then creates no cluster, says why, and joins that of others.
	JoinAnyway bool
	// Local is the local part of PostgreSQL's settings; it wins over the dynamic configuration (reference section 4.1).
	Local postgres.Settings
	// ForbidDCSCommands makes this node ignore the settings of the dynamic configuration that run code (see
	// cluster.RunsCode) and report them as a problem. Only Local and Scripts can then supply them.
	ForbidDCSCommands bool
	// Warnings describe weaknesses of the local configuration. They are reported among the node's problems.
	Warnings []string
	// CertificateExpiry maps the names of the certificates that the caller uses to their expiry, for the metrics.
	CertificateExpiry map[string]time.Time

	// StopTimeout bounds the orderly end after Run's context ended; 0: one minute.
	StopTimeout time.Duration
	// TakesAll says that nothing outlives this program, as in a container that ends with it: then PostgreSQL is stopped
	// in pause, too.
	TakesAll bool
	// OnReload reads the local settings again, for Reload. It is called beside the loop, one call at a time, and may
	// take until its context ends. After an error the old settings stay in force, all of them. nil: nothing reloads.
	OnReload func(context.Context) (Reloaded, error)
	// Ready is called once, beside the loop, when that turns for the first time. nil: nobody is told.
	Ready func()
	// OnEvent, if not nil, is called from the HA loop for each new entry of the event log. It must not block.
	OnEvent func(events.Event)

	Clock dcs.Clock // nil: CLOCK_BOOTTIME
	// Log gets what the node does. A handler that stands still holds up nothing: lines wait for it, 4096 at most. nil:
	// discard
	Log     *slog.Logger
	Version string // our own version, published; empty: "dev"
}

// Reloaded is what a reload of the local settings brings.
type Reloaded struct {
	Tags  cluster.Tags
	Local postgres.Settings
	// Waiting says in one sentence which changes are not in force yet, and what puts them there. It is shown wherever a
	// node's problems are, until a later reload says otherwise. Empty: everything counts.
	Waiting string
	// Remarks are further sentences for whoever asked for the reload.
	Remarks []string
	// Warnings and CertificateExpiry replace the fields of the same names in Config.
	Warnings          []string
	CertificateExpiry map[string]time.Time
}

// Guard is what the loop needs of the guard; *fence.Guard is one.
type Guard interface {
	// State asks how things stand.
	State(ctx context.Context) (fence.State, error)
	// Start starts a postmaster; as primary only under the open epoch (rule R7).
	Start(ctx context.Context, req fence.StartRequest) (pid int, err error)
	// Stop stops it, and returns when nothing of it is left.
	Stop(ctx context.Context, mode fence.Mode) error
	// Adopt puts the guard in charge of a postmaster that it did not start.
	Adopt(ctx context.Context, pid int) error
	// OpenEpoch opens an epoch with its first deadline on CLOCK_BOOTTIME.
	OpenEpoch(ctx context.Context, t fence.Term) error
	// Extend moves the open epoch's deadline, either way.
	Extend(ctx context.Context, t fence.Term) error
	// Retire ends the primary of the epoch in order and closes the epoch as soon as there is a proof (rule R8).
	Retire(ctx context.Context, epoch uint64) (fence.Proof, error)
	// CloseEpoch closes the epoch for ever, ending what runs under it (rule R8).
	CloseEpoch(ctx context.Context, epoch uint64) error
	// AllowPromote lets the running replica become primary under the epoch.
	AllowPromote(ctx context.Context, epoch uint64) error
	// Events are pushed at once; the channel ends with the guard.
	Events() <-chan fence.Event
	// Shutdown ends the guard when nothing runs under it.
	Shutdown(ctx context.Context) error
	// Close leaves the guard, which goes on guarding.
	Close() error
}

// Peers asks other members; *rest.Client is one. If it has the method Events of that, too, Node.Overview tells what
// they remember, and not only this one.
type Peers interface {
	// Post sends a request to a member: promises and votes (lease rules R12, R13).
	rest.Poster
	// Status asks the member at its api_url, and returns by ctx.
	Status(ctx context.Context, apiURL string) (rest.Status, error)
}

// New checks a Config and returns a Node that has not started yet: nothing is contacted before Run. Contradictory or
// missing settings are refused, all of them in one error, each with its field.
func New(c Config) (*Node, error) {
	c.Log = logqueue.New(c.Log)
	if err := c.check(); err != nil {
		return nil, err
	}
	if c.Clock == nil {
		c.Clock = dcs.Boottime()
	}
	if c.Peers == nil {
		c.Peers = rest.NewClient(rest.ClientOptions{})
	}
	c.Callbacks, c.GuardProgram, c.Fence = slices.Clone(c.Callbacks), slices.Clone(c.GuardProgram), deepCopy(c.Fence)
	c.Tags, c.Local = deepCopy(c.Tags), deepCopy(c.Local)
	c.Warnings = slices.Clone(c.Warnings)
	c.CertificateExpiry = maps.Clone(c.CertificateExpiry)
	c.StopTimeout, c.Version = cmp.Or(c.StopTimeout, time.Minute), cmp.Or(c.Version, "dev")
	return newNode(c), nil
}

// client is the store behind a dcs.Client: a backend of the caller's own may overlook the end of a context, and the
// loop must not wait for it.
func (c *Config) client() *dcs.Client {
	if client, ok := c.Store.(*dcs.Client); ok {
		return client
	}
	return dcs.NewClient(c.Store, nil)
}

// check fills in what the Controller knows, and refuses what is contradictory or missing: all of it in one error, each
// with its field.
func (c *Config) check() error {
	var errs []error
	refuse := func(format string, args ...any) { errs = append(errs, fmt.Errorf("ha: "+format, args...)) }
	if c.Name == "" || strings.Contains(c.Name, "/") {
		refuse("Config.Name %q: a member needs a name without a slash", c.Name)
	}
	if c.Scope == "" {
		refuse("Config.Scope is missing: the cluster's name, the same for all members")
	}
	if isNil(c.Store) {
		refuse("Config.Store is missing: open one, for example with etcd.Open")
	}
	if isNil(c.Postgres) {
		refuse("Config.Postgres is missing: open one, for example with local.Open")
	} else {
		c.checkPaths(refuse)
	}
	if u, err := url.Parse(c.ConnURL); c.ConnURL == "" || err != nil || u.Host == "" {
		refuse("Config.ConnURL %q: postgres://host:port/postgres is needed, where the other members reach this server",
			c.ConnURL)
	}
	if u, err := url.Parse(c.APIURL); c.APIURL != "" &&
		(err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		refuse("Config.APIURL %q: http://host:port/patroni is needed, where the other members reach this node",
			c.APIURL)
	}
	if c.StateDir == "" || !filepath.IsAbs(c.StateDir) {
		refuse("Config.StateDir %q: an absolute path outside of the data directory is needed", c.StateDir)
	}
	for i, f := range c.Callbacks {
		if with, ok := f.(interface{ Unwrap() callbacks.Callback }); ok {
			f = with.Unwrap()
		}
		if isNil(f) {
			refuse("Config.Callbacks[%d] is nil: leave it out", i)
		} else if a, ok := f.(callbacks.Addressed); ok {
			c.Fence.Addresses = slices.Concat(c.Fence.Addresses, a.Addresses())
		}
	}
	for field, v := range map[string]any{"Guard": c.Guard, "Peers": c.Peers, "Scripts": c.Scripts, "Clock": c.Clock} {
		if v != nil && isNil(v) {
			refuse("Config.%s holds a nil pointer: leave the field out, or give it a value", field)
		}
	}
	if c.StopTimeout < 0 {
		refuse("invalid Config.StopTimeout %v: must not be negative; 0 means %v", c.StopTimeout, time.Minute)
	}
	c.checkBootstrap(refuse)
	return errors.Join(errs...)
}

func (c *Config) checkBootstrap(refuse func(string, ...any)) {
	if c.Bootstrap != nil {
		c.Bootstrap = normalizeJSON(c.Bootstrap).(map[string]any)
	}
	d := cluster.ParseDynamic(c.Bootstrap)
	if !c.JoinAnyway {
		for _, f := range d.Unusable {
			refuse("Config.Bootstrap: %s", f.Text)
		}
		for _, text := range d.Unsupported {
			refuse("Config.Bootstrap: %s", text)
		}
	}
	if c.Bootstrap != nil {
		for _, w := range d.Warnings {
			c.Log.Warn("bootstrap configuration", "warning", w)
		}
	}
}

// normalizeJSON gives mappings and lists the types that they have when they are read from JSON, so that a map[string]string is
// a mapping, too.
func normalizeJSON(v any) any {
	switch r := reflect.ValueOf(v); {
	case r.Kind() == reflect.Map && r.Type().Key().Kind() == reflect.String:
		m := make(map[string]any, r.Len())
		for key, value := range r.Seq2() {
			m[key.String()] = normalizeJSON(value.Interface())
		}
		return m
	case r.Kind() == reflect.Slice:
		list := make([]any, r.Len())
		for i := range list {
			list[i] = normalizeJSON(r.Index(i).Interface())
		}
		return list
	}
	return v
}

// checkPaths asks the Controller where its server is. Without the data directory the guard could not take charge of a
// postmaster that it did not start: a primary without a lease would go on taking writes.
func (c *Config) checkPaths(refuse func(string, ...any)) {
	p := c.Postgres.Places()
	if !filepath.IsAbs(p.DataDir) {
		refuse("Config.Postgres: Places().DataDir is %q: the guard needs the absolute path of the data directory, to find what runs in it", p.DataDir)
	}
	if c.Fence.DataDir != "" && filepath.Clean(c.Fence.DataDir) != filepath.Clean(p.DataDir) {
		refuse("Config.Fence.DataDir %q: Config.Postgres has %q; leave the field out", c.Fence.DataDir, p.DataDir)
	}
	if c.ConnURL == "" {
		c.ConnURL = p.ConnURL
	}
	if c.StateDir == "" {
		c.StateDir = p.StateDir
	}
	if in, err := filepath.Rel(p.DataDir, c.StateDir); err == nil && in != ".." && !strings.HasPrefix(in, "../") {
		refuse("Config.StateDir %q is within the data directory %q, which a copy replaces", c.StateDir, p.DataDir)
	}
}

// isNil sees through an interface that holds a nil pointer: what a failed constructor leaves when its error is
// overlooked.
func isNil(v any) bool {
	if v == nil {
		return true
	}
	switch r := reflect.ValueOf(v); r.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Func, reflect.Chan, reflect.Slice, reflect.Interface:
		return r.IsNil()
	default:
		return false
	}
}
