package local

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/local/internal/slots"
)

// subscriptionCheckInterval is the time between checks of unchanged subscriptions. They find an ALTER SUBSCRIPTION.
const subscriptionCheckInterval = 30 * time.Second

// logicalReplication implements feature.LogicalReplication.
type logicalReplication struct {
	*slots.Manager
	s *Server

	checkedIDs int64 // Server.subscriptionIDs at the last successful check
	checkedAt  time.Duration
}

// SynchronizeSubscriptions implements feature.LogicalReplication.
//
// An apply worker replaces the server's synchronous_commit with that of its subscription. With off, it confirms a row to the
// publisher once the row is on the local disk. If a failover then loses the row, the publisher does not send it again. With on,
// the worker's commit waits for the standbys like a client's, and it confirms only commits that have returned. No default for the
// option can be configured, so each subscription is altered. The value local is somebody's choice, and stays.
func (l *logicalReplication) SynchronizeSubscriptions(ctx context.Context) error {
	ids, now := l.s.subscriptionIDs.Load(), l.s.cfg.Now()
	if ids == 0 || ids == l.checkedIDs && now-l.checkedAt < subscriptionCheckInterval {
		return nil
	}
	conn, err := l.s.client.ConnectLocal(ctx, pgsql.StatementTimeoutFor(ctx))
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	var subscriptions []struct{ Name, Database string }
	err = pgsql.QueryJSON(ctx, conn, &subscriptions, `SELECT json_agg(json_build_object('Name', subname, 'Database', datname))
		FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE lower(subsynccommit) IN ('off', 'false', 'no', '0')`)
	for _, s := range subscriptions {
		if failed := l.enableSynchronousCommit(ctx, s.Database, s.Name); failed != nil {
			err = errors.Join(err, fmt.Errorf("set synchronous_commit for subscription %q: %w", s.Name, failed))
		}
	}
	if monitor := l.s.features.Monitor; monitor != nil && len(subscriptions) > 0 {
		monitor.Resample()
	}
	if err == nil {
		l.checkedIDs = ids
		l.checkedAt = now
	}
	return err
}

func (l *logicalReplication) enableSynchronousCommit(ctx context.Context, database, subscription string) error {
	params := pgsql.StatementTimeoutFor(ctx)
	// The change must take effect at once, also while no standby responds. If a failover loses it, the next leader repeats it.
	params["synchronous_commit"] = "local"
	params["default_transaction_read_only"] = "off"
	conn, err := l.s.client.ConnectLocalWithoutFallback(ctx, database, params)
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	if err := pgsql.Exec(ctx, conn, "ALTER SUBSCRIPTION "+pgsql.QuoteIdent(subscription)+" SET (synchronous_commit = on)"); err != nil {
		return err
	}
	l.s.log.InfoContext(ctx, "enabled synchronous_commit for subscription", "subscription", subscription, "database", database)
	return nil
}
