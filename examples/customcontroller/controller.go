package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// Controller implements the core of postgres.Controller for a data directory that already exists. It keeps no state in
// memory, so all methods are safe for concurrent use as far as the interface requires.
type Controller struct {
	Name        string // of the member
	BinDir      string // holds postgres, pg_controldata and pg_waldump
	DataDir     string // absolute
	Host        string // the address that PostgreSQL listens on
	Port        int
	Superuser   Account
	Replication Account
}

// Account is a PostgreSQL role and its password.
type Account struct{ User, Password string }

var _ postgres.Controller = (*Controller)(nil)

// Capabilities implements postgres.Controller. There are none.
func (c *Controller) Capabilities() postgres.Capabilities { return postgres.Capabilities{} }

// Paths implements postgres.Controller.
func (c *Controller) Paths() postgres.Paths {
	return postgres.Paths{
		DataDir:  c.DataDir,
		StateDir: c.DataDir + ".state",
		ConnURL:  "postgres://" + net.JoinHostPort(c.Host, strconv.Itoa(c.Port)) + "/postgres",
	}
}

// Close implements postgres.Controller. No connection outlives a call.
func (c *Controller) Close() error { return nil }

// Command implements postgres.Controller.
func (c *Controller) Command(ctx context.Context, role postgres.Role) (postgres.Command, error) {
	control, err := c.readControl(ctx)
	if err != nil {
		return postgres.Command{}, fmt.Errorf("%w: %w", postgres.ErrDataDir, err)
	}
	inRecovery := control.State == postgres.ControlInArchiveRecovery || control.State == postgres.ControlShutDownInRecovery
	if role == postgres.RolePrimary && inRecovery {
		// It would continue the leader's timeline with different WAL.
		return postgres.Command{}, fmt.Errorf("%w: a replica becomes a primary only by promotion", postgres.ErrDataDir)
	}

	// After a reboot, another process may have the PID in postmaster.pid, which would keep PostgreSQL from starting.
	env := os.Environ()
	pid, err := c.lockFilePID()
	if err != nil {
		return postgres.Command{}, err
	}
	if pid != 0 && !c.isRunning() {
		env = append(env, "PG_GRANDPARENT_PID="+strconv.Itoa(pid))
	}

	args := []string{"-D", c.DataDir, "--config_file=" + c.dataPath(settingsFile)}
	for _, p := range postgres.ForcedParameters() {
		if control.CatalogMajor >= p.Since {
			args = append(args, "--"+p.Name+"="+p.Value)
		}
	}

	if role == postgres.RoleReplica {
		_, err = c.writeFile("standby.signal", "")
	} else {
		err = os.RemoveAll(c.dataPath("standby.signal"))
	}
	return postgres.Command{Path: filepath.Join(c.BinDir, "postgres"), Args: args, Env: env, Dir: c.DataDir}, err
}

// WaitAccepting implements postgres.Controller.
func (c *Controller) WaitAccepting(ctx context.Context, pid int) error {
	for {
		err := c.exec(ctx, "SELECT")
		mayStart := errors.Is(err, postgres.ErrNotRunning) && signalProcess(pid, 0) == nil
		if !mayStart && !errors.Is(err, postgres.ErrStarting) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Promote implements postgres.Controller.
func (c *Controller) Promote(ctx context.Context, id string, minTimeline wal.Timeline) error {
	st := c.Observe(ctx)
	if st.Role == postgres.RoleReplica && id != "" {
		if err := c.writeHistoryFile(st.Timeline, os.O_APPEND, wal.PromotionCommentLine(id)); err != nil {
			return err
		}
	}
	for tl := st.Timeline + 1; st.Role == postgres.RoleReplica && tl < minTimeline; tl++ {
		if err := c.writeHistoryFile(tl, os.O_EXCL, wal.SkippedTimelineHistory); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for promoted := false; !promoted && err == nil; { // pg_promote returns false after a minute
		err = conn.QueryRow(ctx, "SELECT CASE WHEN pg_is_in_recovery() THEN pg_promote() ELSE true END").Scan(&promoted)
	}
	return err
}

func (c *Controller) writeHistoryFile(tl wal.Timeline, flag int, text string) error {
	f, err := os.OpenFile(filepath.Join(c.DataDir, "pg_wal", tl.HistoryFileName()), os.O_WRONLY|os.O_CREATE|flag, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// Checkpoint implements postgres.Controller.
func (c *Controller) Checkpoint(ctx context.Context) error { return c.exec(ctx, "CHECKPOINT") }

// Reload implements postgres.Controller. A signal also reaches a server that does not accept connections yet.
func (c *Controller) Reload(context.Context) error {
	pid, ok := fence.FindPostmaster(c.DataDir)
	if !ok {
		return postgres.ErrNotRunning
	}
	return signalProcess(pid, syscall.SIGHUP)
}

// signalProcess sends a signal to a process. Signal 0 only tests whether the process exists.
func signalProcess(pid int, sig syscall.Signal) error {
	p, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	defer p.Release()
	return p.Signal(sig)
}

func (c *Controller) isRunning() bool {
	_, ok := fence.FindPostmaster(c.DataDir)
	return ok
}

func (c *Controller) dataPath(name string) string { return filepath.Join(c.DataDir, name) }

func (c *Controller) exec(ctx context.Context, statement string) error {
	conn, err := c.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, statement)
	return err
}

// connect opens a superuser session. Its error tells a stopped server from one that is starting and one that hangs.
func (c *Controller) connect(ctx context.Context) (*pgx.Conn, error) {
	if !c.isRunning() {
		return nil, postgres.ErrNotRunning
	}
	conn, err := pgx.Connect(ctx, c.Superuser.url(c.Host, c.Port, ""))
	var pgErr *pgconn.PgError
	cannotConnectNow := errors.As(err, &pgErr) && pgErr.Code == "57P03"
	if cannotConnectNow || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) {
		return nil, fmt.Errorf("%w: %w", postgres.ErrStarting, err)
	}
	return conn, err
}

// url returns a connection string for the account.
func (a Account) url(host string, port int, query string) string {
	u := url.URL{
		Scheme:   "postgres",
		User:     url.UserPassword(a.User, a.Password),
		Host:     net.JoinHostPort(host, strconv.Itoa(port)),
		Path:     "/postgres",
		RawQuery: query,
	}
	return u.String()
}
