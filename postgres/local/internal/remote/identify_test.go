//go:build linux

package remote

import (
	"log/slog"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/programs"
)

// A standby whose promotion completes during IDENTIFY_SYSTEM must not be reported as a primary with the position of its
// old timeline. The server is scripted, because a real one cannot be held at that point.
func TestIdentifyDuringPromotion(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		backend := pgproto3.NewBackend(conn, conn)
		// Identify reports any failure of this exchange.
		_, _ = backend.ReceiveStartupMessage()
		backend.Send(&pgproto3.AuthenticationOk{})
		backend.Send(&pgproto3.ParameterStatus{Name: "in_hot_standby", Value: "on"})
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = backend.Flush()
		_, _ = backend.Receive()
		backend.Send(&pgproto3.RowDescription{Fields: make([]pgproto3.FieldDescription, 3)})
		backend.Send(&pgproto3.DataRow{Values: [][]byte{[]byte("7"), []byte("1"), []byte("0/3000000")}})
		backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("IDENTIFY_SYSTEM")})
		backend.Send(&pgproto3.ParameterStatus{Name: "in_hot_standby", Value: "off"})
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = backend.Flush()
		_, _ = backend.Receive()
	}()

	log := slog.New(slog.DiscardHandler)
	runner := programs.New(log)
	accounts := pgclient.Accounts{Replication: pgclient.Credentials{Username: "replicator", SSLMode: "disable"}}
	in := New(&datadir.Dir{Path: t.TempDir()}, runner, pgclient.New(pgclient.Config{Accounts: accounts}, nil, runner, log), log)
	info, err := in.Identify(t.Context(), postgres.Source{Host: "127.0.0.1", Port: listener.Addr().(*net.TCPAddr).Port})
	require.NoError(t, err)
	require.True(t, info.Replica)
}
