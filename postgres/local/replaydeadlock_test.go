//go:build linux

package local

import (
	"strings"
	"testing"

	"github.com/pgregent/pgregent/postgres/local/internal/pgclient"
	"github.com/pgregent/pgregent/postgres/local/internal/pgproc"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
)

// TestLoginYieldsToReplay checks that a waiting login is terminated and repeated while replay waits too. Here replay only waits
// for an ordinary transaction, which must not be disturbed.
//
//make:ci
func TestLoginYieldsToReplay(t *testing.T) {
	ctx := t.Context()
	a := newRig(t, "15", nil).primary()
	a.sql("CREATE TABLE public.t ()")
	b := newRig(t, "15", nil).follow(a)
	locker, observer := a.openSession(nil), b.openSession(nil)
	a.must(pgsql.Exec(ctx, locker, "BEGIN; LOCK pg_db_role_setting; SELECT pg_switch_wal()"))
	b.eventually("replay holds the lock", func() bool {
		held, _ := pgsql.QueryText(ctx, observer, "SELECT count(*) FROM pg_locks WHERE relation = 'pg_db_role_setting'::regclass")
		return held == "1"
	})

	login := make(chan error, 1)
	go func() {
		conn, err := b.client.Connect(ctx, pgclient.Target{Host: "localhost", Port: b.port, Account: pgclient.Superuser})
		pgsql.Close(conn)
		login <- err
	}()
	postmaster, err := b.dir.PostmasterPID()
	b.must(err)
	var first int
	b.eventually("the login waits", func() bool {
		for _, c := range pgproc.Children(postmaster) {
			if strings.HasSuffix(c.Title, " waiting") {
				first = c.PID
			}
		}
		return first != 0
	})
	b.must(pgsql.Exec(ctx, observer, "BEGIN; TABLE public.t"))
	a.must(pgsql.Exec(ctx, locker, "LOCK public.t; COMMIT; SELECT pg_switch_wal()"))
	b.eventually("the login has given way", func() bool { return pgproc.HasExited(first) })
	b.must(pgsql.Exec(ctx, observer, "COMMIT"))
	b.must(<-login)
}

// TestQueryYieldsToReplay checks that a query on a standby does not keep its snapshot while it waits for a replayed lock, and
// that it still succeeds, or fails at the timeout of its session.
//
//make:ci
func TestQueryYieldsToReplay(t *testing.T) {
	ctx := t.Context()
	a := newRig(t, "15", nil).primary()
	a.sql("CREATE TABLE public.t ()")
	b := newRig(t, "15", nil).follow(a)
	locker, observer, reader := a.openSession(nil), b.openSession(nil), b.openSession(nil)
	a.must(pgsql.Exec(ctx, locker, "BEGIN; LOCK public.t; SELECT pg_switch_wal()"))
	transactionWithLock := func(granted string) string {
		id, _ := pgsql.QueryText(ctx, observer,
			"SELECT virtualtransaction FROM pg_locks WHERE relation = 'public.t'::regclass AND granted = $1", granted)
		return id
	}
	b.eventually("replay holds the lock", func() bool { return transactionWithLock("true") != "" })

	impatient := b.openSession(map[string]string{"lock_timeout": "1s"})
	if err := pgsql.Exec(ctx, impatient, "TABLE public.t"); pgsql.SQLState(err) != lockNotAvailable {
		t.Fatalf("got %v, want a lock timeout", err)
	}

	query := make(chan error, 1)
	go func() { query <- pgsql.Exec(ctx, reader, "TABLE public.t") }()
	waited := map[string]bool{}
	b.eventually("the query has waited in two transactions", func() bool {
		if id := transactionWithLock("false"); id != "" {
			waited[id] = true
		}
		return len(waited) > 1
	})
	a.must(pgsql.Exec(ctx, locker, "COMMIT"))
	b.must(<-query)
}
