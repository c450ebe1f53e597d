package pgclient

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgconn"
)

// The superuser has two routes to the local server, TCP and the Unix socket. The configuration prefers one. The other keeps a
// changed password, a full listen queue or a deleted socket file from locking the agent out.

// The SQLSTATEs of a failed authentication.
const (
	invalidAuthorization = "28000"
	invalidPassword      = "28P01"
)

func (cl *Client) prefersSocket() bool { return cl.cfg.UseUnixSocket || cl.cfg.ManageAccounts }

// SuperuserAddress returns the address at which the local server last admitted the superuser, or else the preferred one.
func (cl *Client) SuperuserAddress() (host string, port int) {
	return cl.LocalAddress(cl.prefersSocket() != cl.usesOtherRoute.Load())
}

// UsesOtherRoute reports whether the preferred route has failed, but the other one admits the superuser.
func (cl *Client) UsesOtherRoute() bool { return cl.usesOtherRoute.Load() }

// connectSuperuser connects to the local server by the preferred route, or else by the other. An error is that of the preferred
// route.
func (cl *Client) connectSuperuser(ctx context.Context, database string, params map[string]string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*queueTimeout)
	defer cancel()
	preferred := Target{Account: Superuser, Database: database, Params: params}
	other := preferred
	preferred.Host, preferred.Port = cl.LocalAddress(cl.prefersSocket())
	other.Host, other.Port = cl.LocalAddress(!cl.prefersSocket())

	// The postmaster accepts from each listen socket in turn, so a TCP backlog does not delay the Unix socket.
	first := ctx
	if !cl.prefersSocket() && filepath.IsAbs(other.Host) {
		first, cancel = context.WithTimeout(ctx, queueTimeout)
		defer cancel()
	}
	conn, err := cl.Connect(first, preferred)
	if err == nil {
		cl.usesOtherRoute.Store(false)
		return conn, nil
	}
	isSlow := first.Err() != nil && ctx.Err() == nil
	if other.Host == preferred.Host || !isSlow && !cl.mayOtherRouteHelp(err) {
		return nil, err
	}
	connect := cl.ConnectWithoutRecordingLogin
	if cl.cfg.ManageAccounts && errors.Is(err, fs.ErrNotExist) { // Until the next restart, the password does matter.
		connect = cl.Connect
	}
	conn, otherErr := connect(ctx, other)
	if isSlow && otherErr != nil { // pg_hba.conf may lack a line for the socket.
		return cl.Connect(ctx, preferred)
	}
	if isSlow {
		return conn, nil
	}
	var refusal *pgconn.PgError
	isRefused := errors.As(otherErr, &refusal) && isAuthenticationError(refusal.Code)
	if otherErr == nil || isRefused {
		cl.usesOtherRoute.Store(!isRefused)
	}
	if otherErr != nil {
		return nil, err
	}
	return conn, nil
}

// mayOtherRouteHelp reports whether a login that failed with err is repeated by the other route. A configuration that is not
// managed gets no help with pg_hba.conf or TLS, because changes to those are tested by logging in, and reverted if that fails.
func (cl *Client) mayOtherRouteHelp(err error) bool {
	if !cl.cfg.ManageAccounts {
		return isWrongPassword(err)
	}
	var refusal *pgconn.PgError
	return !errors.As(err, &refusal) || isAuthenticationError(refusal.Code)
}

func isAuthenticationError(code string) bool {
	return code == invalidAuthorization || code == invalidPassword
}
