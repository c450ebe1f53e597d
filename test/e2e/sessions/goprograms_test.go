//go:build linux

package sessions

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// goProgramEnv is the environment variable that makes the test binary run one of goPrograms.
const goProgramEnv = "PGREGENT_TEST_CLIENT_PROGRAM"

// handler performs request n of a client. Each client calls it from a goroutine of its own.
type handler func(ctx context.Context, client, n int) (committed bool, err error)

// goPrograms holds the constructors of the client programs that are written in Go.
var goPrograms = map[string]func(ctx context.Context, program int) (handler, error){
	"pgx":          newPgxHandler,
	"lib/pq":       newPqHandler,
	"tenants":      newTenantsHandler,
	minifluxDriver: newMinifluxHandler,
}

var errWrongAnswer = errors.New(wrongAnswer)

// verify returns errWrongAnswer if got differs from want.
func verify[T comparable](got, want []T) error {
	if !slices.Equal(got, want) {
		return fmt.Errorf("%w: %v instead of %v", errWrongAnswer, got, want)
	}
	return nil
}

// runGoProgram runs a client program. It returns only if that cannot start.
func runGoProgram(name, id string) error {
	ctx := context.Background()
	program, err := strconv.Atoi(id)
	if err != nil {
		return err
	}
	handle, err := goPrograms[name](ctx, program)
	if err != nil {
		return err
	}
	for client := range clientsPerProgram {
		go func() {
			for n := 1; ; n++ {
				rest := minRest
				if client > 0 && n > warmUpRequests {
					rest = rand.N(maxRest)
				}
				rig.Sleep(ctx, rest)
				began := time.Now()
				committed, err := handle(ctx, client, n)
				result := "ok"
				if errors.Is(err, errWrongAnswer) {
					result = err.Error()
				} else if err != nil {
					result = "error: " + err.Error()
				}
				fmt.Println(client, n, began.UnixMilli(), time.Now().UnixMilli(), committed, strings.ReplaceAll(result, "\n", " "))
			}
		}()
	}
	select {}
}

const (
	insertSQL = "INSERT INTO commits (program, client, n) VALUES ($1, $2, $3) RETURNING id"
	sleepSQL  = "SELECT pg_sleep($1)"
	commitSQL = "SELECT program, client, n FROM commits WHERE id = $1"
	authorSQL = "SELECT code FROM authors WHERE id = $1"
	bookSQL   = "SELECT code FROM books WHERE id = $1"
)

// readBack verifies the row with the given ID, an author and a book.
func readBack(queryRow func(sql string, id int) pgx.Row, id, program, client, n int) error {
	key, got := n%100, make([]int, 5)
	if err := queryRow(commitSQL, id).Scan(&got[0], &got[1], &got[2]); err != nil {
		return err
	}
	if err := queryRow(authorSQL, key).Scan(&got[3]); err != nil {
		return err
	}
	if err := queryRow(bookSQL, key).Scan(&got[4]); err != nil {
		return err
	}
	return verify(got, []int{program, client, n, 1000 + key, 2000 + key})
}

func newPgxHandler(ctx context.Context, program int) (handler, error) {
	pool, err := pgxpool.New(ctx, "")
	return func(ctx context.Context, client, n int) (bool, error) {
		var id int
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := tx.QueryRow(ctx, insertSQL, program, client, n).Scan(&id); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, sleepSQL, sleepTime.Seconds())
			return err
		})
		if err != nil {
			return false, err
		}
		return true, readBack(func(sql string, id int) pgx.Row { return pool.QueryRow(ctx, sql, id) }, id, program, client, n)
	}, err
}

// newPqHandler returns the handler for lib/pq. Outside a transaction, that driver prepares the unnamed statement in one round trip
// and executes it in the next, so a cutover can come between the two.
func newPqHandler(_ context.Context, program int) (handler, error) {
	db, err := sql.Open("postgres", "")
	return func(ctx context.Context, client, n int) (bool, error) {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return false, err
		}
		defer func() { _ = tx.Rollback() }()
		var id int
		if err := tx.QueryRowContext(ctx, insertSQL, program, client, n).Scan(&id); err != nil {
			return false, err
		}
		if _, err := tx.ExecContext(ctx, sleepSQL, sleepTime.Seconds()); err != nil {
			return false, err
		}
		if err := tx.Commit(); err != nil {
			return false, err
		}
		return true, readBack(func(sql string, id int) pgx.Row { return db.QueryRowContext(ctx, sql, id) }, id, program, client, n)
	}, err
}

// newTenantsHandler returns a handler whose clients are tenants. Each has a session in which it sets app.tenant once, and only
// row-level security hides the documents of the others.
func newTenantsHandler(_ context.Context, program int) (handler, error) {
	var sessions [clientsPerProgram]*pgx.Conn
	return func(ctx context.Context, client, n int) (bool, error) {
		tenant := fmt.Sprintf("tenant-%d-%d", program, client)
		if sessions[client] == nil || sessions[client].IsClosed() {
			conn, err := pgx.Connect(ctx, "")
			if err != nil {
				return false, err
			}
			if _, err := conn.Exec(ctx, "SET app.tenant = '"+tenant+"'"); err != nil {
				return false, errors.Join(err, conn.Close(ctx))
			}
			sessions[client] = conn
		}
		conn := sessions[client]
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, insertSQL, program, client, n); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, "INSERT INTO documents VALUES (current_setting('app.tenant'), $1)", n); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, sleepSQL, sleepTime.Seconds())
			return err
		})
		if err != nil {
			return false, err
		}
		rows, _ := conn.Query(ctx, "SELECT tenant || ' ' || max(n) FROM documents GROUP BY tenant") // CollectRows returns the error
		got, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			return true, err
		}
		return true, verify(got, []string{fmt.Sprint(tenant, " ", n)})
	}, nil
}
