package verdict

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// databases are the application's databases. In each, it appends to the table orders and never changes the table history,
// so that WAL replay does not repair damage to the latter.
var databases = []string{"shop", "postgres"}

const historyRows = 5000

var schema = []string{
	"CREATE TABLE orders (id int PRIMARY KEY)",
	"CREATE TABLE history (id int PRIMARY KEY)",
	fmt.Sprintf("INSERT INTO history SELECT generate_series(1, %d)", historyRows),
	"GRANT SELECT, INSERT ON orders, history TO app",
	"VACUUM (FREEZE, ANALYZE) history",
}

// connInfo returns a connection string for the given members, with verified TLS.
func (b *testbed) connInfo(user, database string, members ...*initrig.Member) string {
	var hosts, ports []string
	for _, m := range members {
		hosts = append(hosts, m.Host)
		ports = append(ports, strconv.Itoa(m.PGPort))
	}
	return fmt.Sprintf("host=%s port=%s user=%s password=secret dbname=%s sslmode=verify-full sslrootcert=%s connect_timeout=3",
		strings.Join(hosts, ","), strings.Join(ports, ","), user, database, b.leader.PKIFile("ca.crt"))
}

// asApplication calls f with a new session of an ordinary role on the primary.
func (b *testbed) asApplication(database string, timeout time.Duration, f func(context.Context, *pgx.Conn) error) error {
	members := append(leader(b), b.allBut(b.leader)...)
	conn, err := pgx.Connect(b.t.Context(), b.connInfo("app", database, members...)+" target_session_attrs=primary")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(b.t.Context(), timeout)
	defer cancel()
	defer func() { _ = conn.Close(ctx) }()
	if err := f(ctx, conn); err != nil {
		return fmt.Errorf("database %s: %w", database, err)
	}
	return nil
}

// commit inserts a row, and records it if the commit is acknowledged.
func (b *testbed) commit(database string, timeout time.Duration) error {
	return b.asApplication(database, timeout, func(ctx context.Context, conn *pgx.Conn) error {
		b.lastID++
		_, err := conn.Exec(ctx, "INSERT INTO orders (id) VALUES ($1)", b.lastID)
		if err == nil {
			b.acknowledged[database] = append(b.acknowledged[database], b.lastID)
		}
		return err
	})
}

func (b *testbed) commitEverywhere() error {
	for _, database := range databases {
		if err := b.commit(database, commitTimeout); err != nil {
			return err
		}
	}
	return nil
}

// verifyRows returns an error unless the primary has every acknowledged row, both in the tables and in their indexes.
func (b *testbed) verifyRows() error {
	for _, database := range databases {
		ids := b.acknowledged[database]
		err := b.asApplication(database, commitTimeout, func(ctx context.Context, conn *pgx.Conn) error {
			for _, plan := range []string{"enable_seqscan", "enable_indexscan"} {
				if _, err := conn.Exec(ctx, "RESET ALL; SET enable_bitmapscan = off; SET "+plan+" = off"); err != nil {
					return err
				}
				var orders, history int
				err := conn.QueryRow(ctx, `SELECT (SELECT count(*) FROM orders WHERE id = ANY($1)),
					(SELECT count(*) FROM history WHERE id > 0)`, ids).Scan(&orders, &history)
				if err != nil {
					return err
				}
				if orders != len(ids) || history != historyRows {
					return fmt.Errorf("orders has %d of %d rows and history %d of %d", orders, len(ids), history, historyRows)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
