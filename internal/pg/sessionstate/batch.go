package sessionstate

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// A Backend is a session that is between two transactions.
type Backend interface {
	// Exchange sends request, which has the given number of Sync messages, and returns the responses up to the last ReadyForQuery.
	Exchange(ctx context.Context, request []byte, syncs int) ([]byte, error)
}

// ownStatement names the statements of this package. A simple query or an unnamed statement would replace the session's unnamed one.
const ownStatement = "pgregent_proxy"

// A batch is a series of transactions that takes one round trip.
type batch struct {
	request []byte
	syncs   int
	err     error
}

// A result is the outcome of one transaction of a batch.
type result struct {
	rows       [][]string // of all its queries
	parameters []uint32   // the types of the parameters of the statement that it has described
	columns    string     // the names and types of that statement's columns
	err        error      // a *pgconn.PgError, or nil
}

func (b *batch) add(messages ...pgproto3.FrontendMessage) {
	for _, m := range messages {
		var err error
		b.request, err = m.Encode(b.request)
		b.err = cmp.Or(b.err, err)
	}
}

func (b *batch) prepare(sql string) {
	b.add(&pgproto3.Close{ObjectType: 'S', Name: ownStatement}, &pgproto3.Parse{Name: ownStatement, Query: sql})
}

// execute runs the statement that was last passed to prepare.
func (b *batch) execute(args ...string) {
	bind := &pgproto3.Bind{PreparedStatement: ownStatement}
	for _, arg := range args {
		bind.Parameters = append(bind.Parameters, append([]byte{}, arg...))
	}
	b.add(bind, &pgproto3.Execute{})
}

func (b *batch) query(sql string, args ...string) {
	b.prepare(sql)
	b.execute(args...)
}

// sync ends a transaction.
func (b *batch) sync() {
	b.add(&pgproto3.Sync{})
	b.syncs++
}

// run returns a result for each call of sync. It also fails if the first transaction does.
func (b *batch) run(ctx context.Context, backend Backend) ([]result, error) {
	b.add(&pgproto3.Close{ObjectType: 'S', Name: ownStatement})
	b.sync()
	if b.err != nil {
		return nil, b.err
	}
	responses, err := backend.Exchange(ctx, b.request, b.syncs)
	if err != nil {
		return nil, err
	}
	results := make([]result, b.syncs)
	frontend := pgproto3.NewFrontend(bytes.NewReader(responses), nil)
	for i := 0; i < len(results); {
		message, err := frontend.Receive()
		if err != nil {
			return nil, err
		}
		r := &results[i]
		switch m := message.(type) {
		case *pgproto3.DataRow:
			row := make([]string, len(m.Values))
			for i, value := range m.Values {
				row[i] = string(value)
			}
			r.rows = append(r.rows, row)
		case *pgproto3.ParameterDescription:
			r.parameters = append([]uint32{}, m.ParameterOIDs...)
		case *pgproto3.RowDescription:
			for _, f := range m.Fields {
				r.columns += fmt.Sprintln(string(f.Name), f.DataTypeOID, f.TypeModifier)
			}
		case *pgproto3.ErrorResponse:
			r.err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			i++
		}
	}
	return results[:len(results)-1], results[0].err
}
