package pgclient

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/pgregent/pgregent/internal/sys/atomicfile"
	"github.com/pgregent/pgregent/postgres"
)

// ReceiverService names the entry of libpq's connection service file that holds the WAL receiver's identity when
// Config.HideReceiverIdentity is set. PostgreSQL logs this name when it cannot find the service.
//
// A path in primary_conninfo would not hide anything, because a copy on the same machine, or on a clone of it, finds the
// same file. libpq finds the service only through the postmaster's environment, which no file records.
const ReceiverService = "started-by-pgregent"

// ReceiverEnv returns the variables that the postmaster needs to find ReceiverService. PGAPPNAME and PGPASSFILE would be
// simpler, but would also apply to subscriptions and foreign servers.
func (cl *Client) ReceiverEnv() []string {
	if !cl.cfg.HideReceiverIdentity {
		return nil
	}
	return []string{"PGSYSCONFDIR=" + cl.dir.StateDir}
}

// ReplaceIdentityWithService replaces the member's name and password file with a reference to ReceiverService, if
// Config.HideReceiverIdentity is set.
func (cl *Client) ReplaceIdentityWithService(c ConnInfo) ConnInfo {
	if !cl.cfg.HideReceiverIdentity {
		return c
	}
	isIdentity := func(p connParam) bool { return p.name == "application_name" || p.name == "passfile" }
	return slices.DeleteFunc(c, isIdentity).With("service", ReceiverService)
}

func (cl *Client) writeServiceFile() error {
	if !cl.cfg.HideReceiverIdentity {
		return nil
	}
	text := fmt.Appendf(nil, "[%s]\napplication_name=%s\npassfile=%s\n", ReceiverService,
		postgres.ApplicationName(cl.cfg.Name), cl.cfg.PGPass)
	if _, err := atomicfile.WriteIfChanged(filepath.Join(cl.dir.StateDir, "pg_service.conf"), text, 0o600); err != nil {
		return fmt.Errorf("write connection service file: %w", err)
	}
	return nil
}
