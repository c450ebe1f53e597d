// Package keeper keeps the sessions of local clients across planned changes of the primary.
//
// Each client has a backend of its own. The keeper logs in for it over verified TLS, and passes the protocol's messages on unchanged. At a
// cutover, it stops the session between two transactions, reads its state with package sessionstate, and closes the backend. The client's
// next request opens a new backend with the same state. A session is moved with all its state, or it is closed.
//
// The keeper never repeats a request, and never acknowledges one itself. A request has either been sent to exactly one backend, whose
// response the client gets, or to none. So it can neither lose nor duplicate a commit, however it fails.
package keeper

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/ha/proxy"
	"github.com/pgregent/pgregent/internal/pg/pgenv"
	"github.com/pgregent/pgregent/internal/pg/pgwire"
	"github.com/pgregent/pgregent/internal/pg/sessionstate"
	"github.com/pgregent/pgregent/internal/sys/osproc"
)

const (
	// minRequestHold is the least time for which a request of an open session waits for a primary. A major upgrade can take that long.
	minRequestHold = 2 * time.Minute
	// retryInterval separates the attempts to accept a client, to log in, or to read a session's state.
	retryInterval = 20 * time.Millisecond
)

// Config configures a Keeper. All fields are required.
type Config struct {
	Cluster Cluster
	// TLS returns the configuration that verifies a server, given Topology.CACertificates. It must offer no client certificate.
	TLS func(server proxy.Server, cas string) *tls.Config
	// Hold is how long a new client waits for a primary.
	Hold time.Duration
	Log  *slog.Logger
}

// Cluster is the part of a proxy.Watcher that a Keeper uses.
type Cluster interface {
	proxy.Source
	SetPrepared(prepared bool)
	SetPaused(paused bool)
	SetUnmoved(sessions int)
}

// A Dialer is the part of a proxy.Proxy that a Keeper uses.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
	DialStandby(ctx context.Context, server proxy.Server) (net.Conn, error)
}

// A Keeper serves clients until it is closed. Its methods are safe for concurrent use.
type Keeper struct {
	Config
	dialer Dialer
	ctx    context.Context
	stop   context.CancelCauseFunc
	tasks  sync.WaitGroup

	loginDefaults *pgconn.Config
	states        sessionstate.Reader
	reads         chan struct{} // holds a value for each session whose state is being read
	// refused holds the accounts that the server admits with TLS, but not without.
	refused sync.Map

	mu       sync.Mutex
	sessions map[string]*session // by the secret of their cancel key
	term     *term               // nil while there is no primary, and during a cutover
	changed  chan struct{}       // closed and replaced when term changes

	surveying sync.Mutex
	survey    Status
	surveyAt  time.Time
}

// New returns a Keeper, which must be started before it gets clients.
func New(config Config) (*Keeper, error) {
	// Nothing but the client's own password may authenticate it: no file, variable or Kerberos ticket of the proxy's account.
	defaults, err := pgenv.ParseConfig("host=primary port=5432 user=none sslmode=disable sslcert='' sslkey='' sslrootcert='' " +
		"require_auth=none,password,md5,scram-sha-256")
	if err != nil {
		return nil, err
	}
	k := &Keeper{Config: config, loginDefaults: defaults, sessions: map[string]*session{}, changed: make(chan struct{})}
	k.reads = make(chan struct{}, maxReads)
	k.ctx, k.stop = context.WithCancelCause(context.Background())
	return k, nil
}

// Start follows the cluster until Close is called. It is separate from New because the proxy that dials needs TakeOver.
func (k *Keeper) Start(dialer Dialer) {
	k.dialer = dialer
	k.tasks.Go(k.follow)
}

// Close closes the listeners and the sessions. Serve and TakeOver must not be called meanwhile or afterward.
func (k *Keeper) Close() {
	k.stop(errStopping)
	k.tasks.Wait()
}

// Serve starts to accept the clients of listener, and declines their requests for encryption. It listens even while there is no primary,
// because any other program that took the address could ask the clients for their passwords.
func (k *Keeper) Serve(listener net.Listener) {
	context.AfterFunc(k.ctx, func() { _ = listener.Close() })
	k.tasks.Go(func() {
		var loggedAt time.Time
		for {
			client, err := listener.Accept()
			switch {
			case err == nil:
				k.tasks.Go(func() { k.serve(client, nil, false) })
				continue
			case errors.Is(err, net.ErrClosed):
				return
			case time.Since(loggedAt) > time.Minute:
				loggedAt = time.Now()
				k.Log.Warn("failed to accept a client connection", "error", err)
			}
			_ = osproc.Sleep(k.ctx, retryInterval)
		}
	})
}

// TakeOver implements proxy.Config.TakeOver. It keeps only the clients that the server refuses without TLS. The others may depend on
// being forwarded, for example because they use Kerberos or refuse to send a plain password.
func (k *Keeper) TakeOver(client *net.TCPConn, packet []byte, isRefused bool) bool {
	isOurs := isRefused
	if pgwire.Packet(packet).IsCancel() {
		isOurs = k.sessionToCancel(packet) != nil
	} else if startup, err := parseStartup(packet); err == nil && !isRefused {
		// Asking the server each time would cost a connection and a line in its log.
		_, isOurs = k.refused.Load(startup.account())
	}
	if isOurs {
		k.tasks.Go(func() { k.serve(client, packet, true) })
	}
	return isOurs
}
