package upgrade

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// withLockRelay calls dump with the address of a relay, through which one pg_dump reads a database of the running server without
// accumulating locks.
//
// pg_dump has no option for that, and only a restart enlarges the lock table. Filling it would make the statements of applications
// fail. The locks only keep tables from changing during the dump, so concurrent DDL can at worst make a dry run fail. It gives an
// owner no way around findOwnerCode: pg_dump takes its locks after the snapshot, so they never excluded such changes.
func (s *sandbox) withLockRelay(ctx context.Context, database string, dump func(pgclient.ConnInfo) error) error {
	return s.u.Client.LocalConnector(nil).WithSession(ctx, database, func(server *pgconn.PgConn) error {
		if err := pgsql.Exec(ctx, server, "SELECT set_config('client_encoding', getdatabaseencoding(), false)"); err != nil {
			return err
		}
		// No other user can enter the directory, so the relay needs no login.
		listener, err := new(net.ListenConfig).Listen(ctx, "unix", filepath.Join(s.dir, ".s.PGSQL."+sandboxPort))
		if err != nil {
			return err
		}
		relayErr := make(chan error, 1)
		go func() {
			client, err := listener.Accept()
			if err == nil {
				err = errors.Join(relay(ctx, pgproto3.NewBackend(client, client), server), client.Close())
			}
			relayErr <- err
		}()
		err = dump(pgclient.ConnInfo{}.With("host", s.dir).With("port", sandboxPort).With("user", s.oldInfo.InstallUser))
		return errors.Join(err, listener.Close(), <-relayErr)
	})
}

// relay serves a client that uses only the simple query protocol, until it disconnects.
func relay(ctx context.Context, client *pgproto3.Backend, server *pgconn.PgConn) error {
	if _, err := client.ReceiveStartupMessage(); err != nil {
		return err
	}
	client.Send(&pgproto3.AuthenticationOk{})
	for _, name := range []string{"server_version", "client_encoding", "standard_conforming_strings", "is_superuser"} {
		client.Send(&pgproto3.ParameterStatus{Name: name, Value: server.ParameterStatus(name)})
	}
	for {
		client.Send(&pgproto3.ReadyForQuery{TxStatus: server.TxStatus()})
		if err := client.Flush(); err != nil {
			return err
		}
		request, err := client.Receive()
		query, isQuery := request.(*pgproto3.Query)
		if err != nil || !isQuery {
			return err
		}
		if err := forwardWithoutLocks(ctx, client, server, query.String); err != nil {
			return err
		}
	}
}

// forwardWithoutLocks runs a statement of pg_dump so that it leaves no locks.
func forwardWithoutLocks(ctx context.Context, client *pgproto3.Backend, server *pgconn.PgConn, sql string) error {
	command, _, _ := strings.Cut(sql, " ")
	if command == "LOCK" { // A later query may now have to wait for a table instead.
		return forward(ctx, client, server, "SET lock_timeout = "+dumpLockTimeout)
	}
	isRead := command == "SELECT" || command == "EXECUTE"
	if isInTransaction := server.TxStatus() == 'T'; !isRead || !isInTransaction {
		return forward(ctx, client, server, sql)
	}
	// Reading a sequence or the definition of a view takes locks too. A rollback to a savepoint releases them.
	if err := pgsql.Exec(ctx, server, "SAVEPOINT unlocked"); err != nil {
		return err
	}
	if err := forward(ctx, client, server, sql); err != nil {
		return err
	}
	return pgsql.Exec(ctx, server, "ROLLBACK TO unlocked; RELEASE unlocked")
}

// forward sends a statement to the server, and its response to the client, except for ReadyForQuery.
func forward(ctx context.Context, client *pgproto3.Backend, server *pgconn.PgConn, sql string) error {
	server.Frontend().Send(&pgproto3.Query{String: sql})
	if err := server.Frontend().Flush(); err != nil {
		return err
	}
	for {
		response, err := server.ReceiveMessage(ctx)
		if _, isComplete := response.(*pgproto3.ReadyForQuery); err != nil || isComplete {
			return err
		}
		client.Send(response)
		if err := client.Flush(); err != nil {
			return err
		}
	}
}
