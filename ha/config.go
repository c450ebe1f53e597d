package ha

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/pgregent/pgregent/callbacks"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/agent"
	"github.com/pgregent/pgregent/internal/agent/settings"
	"github.com/pgregent/pgregent/internal/core/cluster"
	internalrest "github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/problem"
)

// Config configures a [Node]. Name, Scope, Store and Postgres are required. A cluster with more than one member also
// needs APIURL.
type Config struct {
	// Name is the member's name. It must be unique in the cluster and must not contain a slash.
	Name string
	// Scope is the cluster's name. It must be the same on all members.
	Scope string
	// Store is the DCS. The caller closes it after Run has returned.
	Store dcs.Store
	// Postgres controls the member's PostgreSQL server. New refuses settings that need a capability that it lacks; see
	// [postgres.Capabilities].
	Postgres postgres.Controller

	// APIURL is where other members reach this node's REST API: http(s)://host:port/patroni. Without it the node can
	// be the leader, but loses every election that another member can win.
	APIURL string
	// ConnURL is where clients and replicas reach the server: postgres://host:port/postgres. It defaults to the
	// controller's address.
	ConnURL string
	// ProxyURL is the address of a connection pooler. It is only published in the DCS, for service discovery.
	ProxyURL string
	// Peers holds the credentials and TLS settings for requests to other members. The zero value signs them with the
	// passwords of a controller from package postgres/local, and verifies certificates against the system's roots.
	Peers rest.ClientOptions

	// StateDir is an absolute path outside the data directory for the guard's socket, the event log and other state
	// that must survive a restart. It defaults to the controller's state directory.
	StateDir string
	// Site is the member's failure domain, such as an availability zone. It is optional. It affects the choice of
	// synchronous standbys, clone sources and new leaders; see docs/tasks/sites.md.
	Site string
	// Tags are the member's Patroni tags, such as nofailover.
	Tags Tags
	// Local holds this member's PostgreSQL settings. They override the dynamic configuration.
	Local postgres.Settings
	// ForbidDCSCommands makes the node ignore, and report as a problem, settings of the dynamic configuration that run
	// commands (such as archive_command). Only Local, Scripts and the protected settings can then supply them.
	ForbidDCSCommands bool
	// ClusterKeys returns the secret keys of the cluster's protected settings, such as pg_hba and the backup repository. Each
	// has at least 32 random bytes, and all members need the same ones. The first key encrypts, and all are tried to
	// decrypt, so that a key can be replaced on one member at a time. It is called concurrently, whenever the keys are
	// needed. If it is nil, the protected settings cannot be changed.
	ClusterKeys func() ([][]byte, error)
	// SetCertificateNames makes PostgreSQL's certificate valid for the DNS names and IP addresses of the protected setting
	// certificate_names, and no longer for those that were removed from it. It is called before the first HA cycle, after the
	// names have changed, and again after an error. Calls do not overlap, and must return when ctx is done. The node then
	// calls Postgres.Configure; see local.Server.MarkCertificateChanged. If it is nil, the member refuses that setting.
	SetCertificateNames func(ctx context.Context, names []string) error

	// Bootstrap is the dynamic configuration of a new cluster, like bootstrap.dcs in Patroni. Durations are whole
	// seconds. The defaults for ttl, loop_wait and retry_timeout are 8, 2 and 3. Unless it says otherwise, synchronous_mode is quorum,
	// synchronous_mode_strict is auto, and failsafe_mode and commit_hold are on.
	Bootstrap map[string]any
	// PatroniDefaults selects Patroni's defaults where pgregent's are safer: a new cluster has synchronous_mode,
	// synchronous_mode_strict and commit_hold off, unless Bootstrap sets them. A failover can then lose commits. Only declared
	// slots follow the leader, and no subscription is altered. Every switchover or failover accepts a loss of data, and a REST API
	// without users lets anybody change the cluster.
	PatroniDefaults bool
	// NoBootstrap prevents the node from creating a cluster. It waits for another member to do so.
	NoBootstrap bool
	// BootstrapFromBackup says that the controller creates a cluster by restoring a backup. A former member without data then
	// does so as soon as the cluster's keys are removed. Otherwise it waits until no other member can have data.
	BootstrapFromBackup bool
	// Roster returns the names of all members that can have data, from a source that survives the loss of the cluster's
	// keys. A node without saved state initializes an empty DCS only after all of them have responded. If Roster is nil,
	// such a node assumes that the cluster is new. An error counts as a failed read of the DCS.
	Roster func(context.Context) ([]string, error)
	// ProbeDCSPeers tests the connections from a DCS server on this machine to the other servers of the DCS, and returns the
	// results by name, with nil for success. `pgregent check` reports the failures. It may be nil.
	ProbeDCSPeers func(context.Context) map[string]error
	// AllowInvalidBootstrap makes New accept an invalid Bootstrap. The node then joins an existing cluster but does not
	// create one.
	AllowInvalidBootstrap bool

	// Fence configures the guard. Its DataDir is taken from the controller, and the addresses of Callbacks are added.
	// See [ReleaseLease] for AwaitAgent and Release.
	Fence fence.Options
	// FenceRequired prevents the node from becoming the leader unless the guard can guarantee that a primary stops by
	// its lease deadline.
	FenceRequired bool
	// GuardProgram is the command that starts the guard. It defaults to the running executable, whose main function
	// must call fence.Main first.
	GuardProgram []string

	// Callbacks are notified of changes of the member's role, for example to move a DNS name or a virtual IP address.
	Callbacks []callbacks.Callback
	// BeforeDemotion, if not nil, is called before a primary is stopped gracefully: for a switchover, for a restart,
	// and at the end of Run. Use it to pause clients, and a callback to resume them. Its context is canceled after 10
	// seconds, or earlier if the primary must be fenced. An error is only logged. A major upgrade calls it before the
	// primary stops, and again every three seconds while pg_upgrade runs.
	BeforeDemotion func(context.Context) error
	// Scripts runs the pre_promote and before_stop hooks. If it is nil and the dynamic configuration names such a
	// script, the node does not become the leader.
	Scripts Scripts
	// OnReload rereads the local configuration for [Node.Reload]. Calls are serialized and do not block the HA loop.
	// After an error, all previous settings remain in effect. If it is nil, there is nothing to reload.
	OnReload func(context.Context) (ReloadResult, error)
	// Ready, if not nil, is called once in its own goroutine after the first HA cycle.
	Ready func()

	// StopTimeout limits the graceful shutdown at the end of Run. It defaults to one minute. It excludes the time for which
	// a leader keeps serving while proxies prepare their sessions, which is at most four minutes.
	StopTimeout time.Duration
	// StopOnExit stops PostgreSQL when Run returns, even while the cluster is paused. Set it in containers.
	StopOnExit bool
	// RemoveStandbySignalOnExit removes standby.signal when Run returns, if the node was the primary and the last running
	// member, so that another tool can run pg_upgrade. Without that file, a manual start yields a primary that has no lease.
	// Set it only if nothing but the node starts PostgreSQL for clients, as in a Kubernetes Pod.
	RemoveStandbySignalOnExit bool

	// Log receives the node's log; nil discards it. A blocked handler does not block the node: up to 4096 records are
	// queued.
	Log *slog.Logger
	// Version is the program's version, as published in the DCS and the REST API. It defaults to "dev".
	Version string
	// Platform selects the wording of remedies. If it is empty, they address the operator of a daemon, wherever that runs.
	Platform problem.Platform
	// Warnings describe weaknesses of the local configuration, which the member reports as problems.
	Warnings []problem.Problem
	// CertificateExpiry maps the names of the program's certificates to their expiry, for the metrics.
	CertificateExpiry map[string]time.Time

	// Clock replaces the system's boot-time clock in tests. Package hatest sets it. Leave it nil in production.
	Clock dcs.Clock
	// Extension is opaque. Package pgregent adds backups and the proxy through it, so that other programs do not link them.
	Extension any
}

// Tags are a member's Patroni tags by name, such as Tags{"nofailover": true}.
type Tags map[string]any

// Scripts runs the hooks that precede a promotion and a graceful stop. Fencing does not wait for a hook; it cancels the
// hook's context. A hook must return soon after that.
type Scripts interface {
	// Configure receives the `postgresql` section of the dynamic configuration, at startup and after each change. Calls
	// are serialized, and no hook runs before the first has returned. It must not modify the map.
	Configure(dynamic map[string]any)
	// PrePromote runs after the node has acquired the lease and before PostgreSQL is promoted. An error cancels the
	// promotion.
	PrePromote(ctx context.Context) error
	// BeforeStop runs before PostgreSQL is stopped gracefully. An error is only logged.
	BeforeStop(ctx context.Context) error
	// Check returns an error for each configured script that cannot be executed, by the name of its setting, such as
	// "pre_promote". It must not run them. It may overlap the other methods.
	Check() map[string]error
}

// ReloadResult is the result of [Config.OnReload].
type ReloadResult struct {
	// Tags and Local replace the fields of the same names in Config.
	Tags  Tags
	Local postgres.Settings
	// Peers, if not nil, replaces Config.Peers. A member that rejects the new credentials receives the previous ones, so
	// that a password can be changed on one member at a time.
	Peers *rest.ClientOptions
	// Waiting is a sentence that names the changes that have not taken effect and says how to apply them. It is
	// reported in [Status.Problems] until the next reload. It is empty if all changes took effect.
	Waiting string
	// Messages are additional sentences for the caller of [Node.Reload].
	Messages []string
	// Warnings and CertificateExpiry replace the fields of the same names in Config.
	Warnings          []problem.Problem
	CertificateExpiry map[string]time.Time
}

func (c Config) agentConfig() agent.Config {
	peers := internalrest.NewClient(c.Peers)
	a := agent.Config{
		Options: settings.Options{
			Local:             c.Local,
			Tags:              cluster.Tags(c.Tags),
			Bootstrap:         c.Bootstrap,
			PatroniDefaults:   c.PatroniDefaults,
			NoBootstrap:       c.NoBootstrap,
			ForbidDCSCommands: c.ForbidDCSCommands,
			Warnings:          c.Warnings,
			CertificateExpiry: c.CertificateExpiry,
		},
		Name:                  c.Name,
		Scope:                 c.Scope,
		Store:                 c.Store,
		Postgres:              c.Postgres,
		APIURL:                c.APIURL,
		ConnURL:               c.ConnURL,
		ProxyURL:              c.ProxyURL,
		Peers:                 peers,
		StateDir:              c.StateDir,
		Site:                  c.Site,
		BootstrapFromBackup:   c.BootstrapFromBackup,
		Roster:                c.Roster,
		ProbeDCSPeers:         c.ProbeDCSPeers,
		AllowInvalidBootstrap: c.AllowInvalidBootstrap,
		Fence:                 c.Fence,
		FenceRequired:         c.FenceRequired,
		GuardProgram:          c.GuardProgram,
		Callbacks:             c.Callbacks,
		BeforeDemotion:        c.BeforeDemotion,
		Scripts:               c.Scripts,
		Ready:                 c.Ready,
		StopTimeout:           c.StopTimeout,
		StopOnExit:            c.StopOnExit,

		RemoveStandbySignalOnExit: c.RemoveStandbySignalOnExit,

		Log:     c.Log,
		Version: c.Version,
		Clock:   c.Clock,
	}
	if c.Platform != "" {
		a.Platform = c.Platform
	} else if os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		a.Platform = problem.Pod
	} else if c.StopOnExit {
		a.Platform = problem.Container
	}
	if c.OnReload != nil {
		a.OnReload = func(ctx context.Context) (settings.ReloadResult, error) {
			r, err := c.OnReload(ctx)
			if err == nil && r.Peers != nil {
				peers.Configure(*r.Peers)
			}
			return settings.ReloadResult{
				Tags:              cluster.Tags(r.Tags),
				Local:             r.Local,
				Waiting:           r.Waiting,
				Messages:          r.Messages,
				Warnings:          r.Warnings,
				CertificateExpiry: r.CertificateExpiry,
			}, err
		}
	}
	return a
}
