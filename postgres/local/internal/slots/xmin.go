package slots

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// releaseXmin clears the xmin and the catalog_xmin of an inactive physical slot, so that it no longer holds back vacuum.
//
// No SQL function does that, and recreating the slot would give up the WAL that its standby needs when it returns. So this
// connects through the slot and sends the empty feedback with which a standby turns hot_standby_feedback off. It never
// reports a position, so it neither advances the slot nor acknowledges a commit.
func (m *Manager) releaseXmin(ctx context.Context, name string) error {
	host, port := m.client.LocalAddress(m.cfg.UseUnixSocketRepl)
	conn, err := m.client.Connect(ctx, pgclient.Target{Host: host, Port: port, Account: pgclient.Replication, Replication: true})
	if err != nil {
		return err
	}
	defer pgsql.Close(conn)
	server, err := pgsql.IdentifySystem(ctx, conn)
	if err != nil {
		return err
	}
	front := conn.Frontend()
	front.SendQuery(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s PHYSICAL %s", pgsql.QuoteIdent(name),
		server.Position.LSN)})
	for {
		if err := front.Flush(); err != nil {
			return err
		}
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		switch message := message.(type) {
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(message)
		case *pgproto3.CopyBothResponse:
			const feedbackSize = 8 + 4*4 // a timestamp, and xmin and catalog_xmin with their epochs
			front.Send(&pgproto3.CopyData{Data: append([]byte{'h'}, make([]byte, feedbackSize)...)})
			front.Send(&pgproto3.CopyDone{})
		case *pgproto3.ReadyForQuery:
			m.log.InfoContext(ctx, "released the xmin of an inactive replication slot", "slot", name)
			return nil
		}
	}
}
