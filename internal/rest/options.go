package rest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/pgregent/pgregent/internal/logqueue"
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

// Credential is a user of the REST API.
type Credential struct {
	Name, Password string
	Role           Role
}

// Role is a caller's privilege level. Each role includes the lower ones.
type Role int

// Roles.
const (
	RoleNone     Role = iota
	RoleRead          // use the read endpoints
	RoleOperator      // change the cluster: switchover, restart, settings
	RoleAdmin         // also change settings that run commands or grant access to PostgreSQL
)

func (r Role) String() string {
	switch r {
	case RoleRead:
		return "read"
	case RoleOperator:
		return "operator"
	case RoleAdmin:
		return "admin"
	}
	return "none"
}

// ParseRole parses a role name: read, operator or admin.
func ParseRole(s string) (Role, error) {
	for _, r := range []Role{RoleRead, RoleOperator, RoleAdmin} {
		if s == r.String() {
			return r, nil
		}
	}
	return RoleNone, fmt.Errorf("unknown role %q, expected read, operator or admin", s)
}

// responseTimeout is how long a client may take to read a response.
const responseTimeout = 20 * time.Second

// NewServer returns a server for h with timeouts that protect against slow clients: 5 s for the request header, 10 s
// for the whole request, 20 s for the response and 2 min between requests. Handlers that wait for the cluster, such as
// a switchover, extend their own deadline. Server errors such as failed TLS handshakes are logged at debug level; a nil
// log discards them.
func NewServer(h http.Handler, log *slog.Logger) *http.Server {
	s := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		WriteTimeout: 10*time.Second + responseTimeout, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
	}
	if a, ok := h.(*API); ok {
		s.RegisterOnShutdown(a.uiStreams.cancel) // open UI and heartbeat streams must not delay the shutdown
	}
	s.ErrorLog = slog.NewLogLogger(logqueue.New(log).Handler(), slog.LevelDebug)
	return s
}
