package remote

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/postgres/wal"
)

// sqlstateUndefinedFile is the SQLSTATE of "requested WAL segment ... has already been removed", in every language.
const sqlstateUndefinedFile = "58P01"

// CheckWALAvailable implements local.Server.CheckWALAvailable, which documents it.
func (in *Inspector) CheckWALAvailable(ctx context.Context, from postgres.Source, at wal.Position) error {
	_, err := in.fetchWALChunk(ctx, from, at)
	return err
}

// fetchWALChunk returns the first chunk of another server's WAL at the given position.
func (in *Inspector) fetchWALChunk(ctx context.Context, from postgres.Source, at wal.Position) (piece []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, pgclient.QueryTimeout)
	defer cancel()
	conn, err := in.client.Connect(ctx, pgclient.Target{Host: from.Host, Port: from.Port, Account: pgclient.Replication, Replication: true})
	if err == nil {
		defer pgsql.Close(conn)
		piece, err = firstWALChunk(ctx, conn, at)
	}
	if pgsql.SQLState(err) == sqlstateUndefinedFile {
		err = fmt.Errorf("%w: %w", postgres.ErrWALRemoved, err)
	}
	if err != nil {
		return nil, fmt.Errorf("local: ask %s at %s port %d for its WAL from %s on: %w", from.Name, from.Host, from.Port,
			at.LSN, err)
	}
	return piece, nil
}

// firstWALChunk starts replication and returns the first WAL data that the server sends.
func firstWALChunk(ctx context.Context, conn *pgconn.PgConn, at wal.Position) ([]byte, error) {
	front := conn.Frontend()
	front.SendQuery(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION PHYSICAL %s TIMELINE %d", at.LSN,
		at.Timeline)})
	if err := front.Flush(); err != nil {
		return nil, err
	}
	for {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return nil, err
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return nil, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyData:
			const header = 1 + 3*8 // message type, start LSN, end of WAL, timestamp
			if len(m.Data) > header && m.Data[0] == 'w' {
				return slices.Clone(m.Data[header:]), nil
			}
		case *pgproto3.CopyDone, *pgproto3.ReadyForQuery: // the timeline ends there
			return nil, nil
		}
	}
}
