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
//make:test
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
