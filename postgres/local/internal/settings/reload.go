package settings

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

const (
	loginTimeout       = 5 * time.Second // for a new connection, which the settings may have made slow
	reloadTimeout      = 2 * time.Second // for the postmaster to reload its files
	reloadPollInterval = 5 * time.Millisecond
)

// reloadAndCheckLogin reloads the server and returns the reason if the agent can then no longer log in. Errors from a server that
// is starting, stopping or out of connections are not attributed to the settings.
func (m *Manager) reloadAndCheckLogin(ctx context.Context) (reason string, err error) {
	since := time.Now()
	if err := m.Reload(ctx); err != nil {
		return "", err
	}
	for {
		call, cancel := context.WithTimeout(ctx, loginTimeout)
		read, err := m.hasReloaded(call, since)
		cancel()
		var pgErr *pgconn.PgError
		switch {
		case ctx.Err() != nil:
			return "", context.Cause(ctx)
		case err == nil && (read || time.Since(since) > reloadTimeout):
			return "", nil
		case err == nil:
		case errors.Is(err, postgres.ErrStarting), errors.Is(err, postgres.ErrNotRunning), errors.Is(err, pgclient.ErrStopping),
			errors.As(err, &pgErr) && slices.Contains([]string{"53300", "57P03", "57P01"}, pgErr.Code):
			return "", nil
		case pgErr != nil:
			return "the agent could no longer log in: " + pgErr.Message, nil
		default:
			return "the agent could no longer log in: " + strings.ReplaceAll(err.Error(), "\n", " "), nil
		}
		if err := osproc.Sleep(ctx, reloadPollInterval); err != nil {
			return "", err
		}
	}
}

// hasReloaded reports whether the postmaster has reloaded its configuration since the given time. It opens a new
// connection, because a new backend inherits the postmaster's load time.
func (m *Manager) hasReloaded(ctx context.Context, since time.Time) (bool, error) {
	conn, err := m.client.ConnectLocalWithoutFallback(ctx, m.cfg.Database, nil)
	if err != nil {
		return false, err
	}
	defer pgsql.Close(conn)
	text, err := pgsql.QueryText(ctx, conn, "SELECT pg_conf_load_time() >= $1::timestamptz", since.Format(time.RFC3339Nano))
	return text == "t", err
}

// itemNeedsRestart reports whether an item takes effect only at server start.
func (m *Manager) itemNeedsRestart(ctx context.Context, part string) bool {
	if m.restartParameters == nil {
		out, err := m.programs.Run(ctx, programs.Invocation{Program: "postgres", Args: []string{"--describe-config"}})
		if err != nil {
			m.log.WarnContext(ctx, "failed to list PostgreSQL's parameters", "error", err)
			return false
		}
		m.restartParameters = map[string]bool{}
		for line := range strings.Lines(out.Stdout) {
			if fields := strings.SplitN(line, "\t", 3); len(fields) == 3 && fields[1] == "postmaster" {
				m.restartParameters[strings.ToLower(fields[0])] = true
			}
		}
	}
	// recovery_conf may name any parameter.
	return m.restartParameters[strings.TrimPrefix(strings.TrimPrefix(part, itemAlterSystem), itemRecovery)]
}

// itemsReadAtStart returns the items that are read at server start: files, TLS settings and postmaster parameters.
func (m *Manager) itemsReadAtStart(ctx context.Context, p configItems) configItems {
	out := configItems{}
	for name, value := range p {
		if strings.HasPrefix(name, "file:") || strings.HasPrefix(name, "ssl") || m.itemNeedsRestart(ctx, name) {
			out[name] = value
		}
	}
	return out
}

// Reload implements local.Server.Reload, which documents it.
func (m *Manager) Reload(ctx context.Context) (err error) {
	defer fsutil.WrapError(&err, "reload")
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := m.signalReload(); err != nil {
		return err
	}
	m.mu.Lock()
	m.needsReload = false
	m.mu.Unlock()
	return nil
}

// signalReload does only what an operator's pg_reload_conf does. Unlike Reload, it may run concurrently with Configure, because it
// does not count as the reload that Configure owes for its files.
func (m *Manager) signalReload() error {
	pid, err := m.dir.PostmasterPID()
	if err != nil {
		return err
	}
	m.mu.Lock()
	m.reloadedAt = time.Now()
	m.mu.Unlock()
	if err := osproc.Kill(pid, syscall.SIGHUP); err != nil {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	return nil
}
