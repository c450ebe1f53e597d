package rest

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres"
)

// Options configures the REST API. The zero value has no access control, like Patroni by default.
type Options struct {
	// Username and Password define an admin user and thereby protect all state-changing endpoints. An empty Username
	// defines no user.
	Username, Password string
	// Credentials lists additional users and their roles. Certificates maps the common names of verified client
	// certificates to roles. Once any user or common name is configured, anonymous callers cannot change anything.
	Credentials  []Credential
	Certificates map[string]Role
	// ProtectReads requires at least RoleRead for read endpoints. Health checks stay public but omit their body.
	ProtectReads bool
	// ClientCert requires a verified client certificate for state-changing requests (restapi.verify_client).
	ClientCert bool
	// Allow lists the networks, addresses and host names that may send state-changing requests. AllowMembers adds the
	// members' addresses. If neither is set, all addresses are allowed.
	Allow        []string
	AllowMembers bool
	// Headers are added to every response (restapi.http_extra_headers).
	Headers map[string]string
	Log     *slog.Logger // nil discards the log
	// Audit, if not nil, receives one JSON line for each state-changing request, whether accepted or rejected. Writes
	// are serialized, and each contains one whole line.
	Audit io.Writer
	// Token is the Server header. It defaults to pgregent and its version.
	Token string
	// Verify, if not nil, serves POST /verify for `pgregent check --deep`. Set it to the Verify method of a local.Server.
	Verify func(context.Context, postgres.VerifyOptions) postgres.Verification
	// Inspect, if not nil, adds facts from PostgreSQL to GET /diagnostics. It is called only for such a request, at most
	// once per second. Set it to the Inspect method of a local.Server.
	Inspect func(context.Context) (postgres.Inspection, error)
}

// Credential is a user of the REST API: a Name, a Password and a [Role].
type Credential = rest.Credential

// Role is a caller's privilege level. Each role includes the lower ones.
type Role = rest.Role

// Roles.
const (
	RoleRead     = rest.RoleRead     // use the read endpoints
	RoleOperator = rest.RoleOperator // change the cluster: switchover, restart, settings
	RoleAdmin    = rest.RoleAdmin    // also change settings that run commands or grant access to PostgreSQL
)

// Node is the node that a handler serves. ha.Node.API returns it. These methods have no equivalent in ha.Node:
//
//	ScheduleRestart(r RestartRequest) error          // schedules a restart for r.At
//	CancelRestart() bool                             // reports whether a restart was scheduled
//	CancelReinitialize() bool                        // reports whether one was running or pending
//	Events(since time.Time, newest int) events.Lines // returns past events; zero values select all
//
// Most other methods exist for the handler and use internal types. To wrap a Node, embed it.
type Node = rest.Node

// RestartRequest specifies a restart of PostgreSQL. At is its time, and Timeout limits the startup time. Role, Below (a
// server_version_num) and Pending are conditions; their zero values always hold.
type RestartRequest = rest.RestartRequest

// NewHandler returns the REST API of n, with the access control, audit log and headers that o specifies.
func NewHandler(n Node, o Options) http.Handler { return rest.NewHandler(n, rest.Options(o)) }

// NewServer returns a server for h with timeouts that protect against slow clients: 5 s for the request header, 10 s
// for the whole request, 20 s for the response and 2 min between requests. Handlers that wait for the cluster, such as
// a switchover, extend their own deadline. Server errors such as failed TLS handshakes are logged at debug level; a nil
// log discards them.
//
// If h is the result of NewHandler, Shutdown ends its open streams. If h wraps that handler, Shutdown can wait a minute
// for the heartbeat streams of standbys, so give it a deadline and then call Close.
func NewServer(h http.Handler, log *slog.Logger) *http.Server { return rest.NewServer(h, log) }

// ClientOptions configures a Client. The zero value sends no credentials.
type ClientOptions struct {
	Username, Password string
	// TLS is used for https URLs. If it is nil, the server's certificate is verified against the system's roots. Set
	// RootCAs for a private CA, or InsecureSkipVerify to accept any certificate.
	TLS *tls.Config
	// RequireTLS withholds the password from http URLs. Set it if the members serve TLS: their URLs come from the DCS,
	// and one that says http would otherwise receive the password in clear text.
	RequireTLS bool
	// Transport, if not nil, replaces the default transport. TLS is then ignored.
	Transport http.RoundTripper
}

// Client sends requests to members. It implements ha.Peers; its Status method fetches a member's [Status].
type Client = rest.Client

// NewClient returns a client that is safe for concurrent use.
func NewClient(o ClientOptions) *Client { return rest.NewClient(rest.ClientOptions(o)) }

// Status is a member's response to GET /patroni: its role, state, timeline and WAL positions.
type Status = rest.Status

// PollResult is the result of a status request: the name of the Member, and its Status or an Err.
type PollResult = rest.PollResult

// Report is a node's latest observations and decision, from which its status and metrics are derived.
type Report = rest.Report
