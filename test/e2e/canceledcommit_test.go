package e2e

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/sys/osproc"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

//go:embed testdata/canceled/Insert.java
var jdbcInsertSource []byte

const psycopgInsertSource = `
import psycopg2, sys, threading
conn = psycopg2.connect("")
conn.autocommit = True
threading.Timer(1, conn.cancel).start()
conn.cursor().execute(sys.argv[1])`

// cancelingClients returns a function for each driver that runs a statement, cancels it after a second as the driver's users do,
// and returns nil if the driver reports success.
func cancelingClients(t *testing.T, leader *rig.Node) map[string]func(statement string) error {
	classPath := os.Getenv("PGREGENT_JDBC")
	if classPath == "" {
		pgtest.SkipOrFail(t, "pgJDBC is missing; run .ci/deps all")
	}
	source := filepath.Join(t.TempDir(), "Insert.java")
	require.NoError(t, os.WriteFile(source, jdbcInsertSource, 0o600))
	program := func(args ...string) func(string) error {
		return func(statement string) error {
			c := exec.CommandContext(t.Context(), args[0], append(args[1:], statement)...)
			c.Env = append(os.Environ(), "PGHOST="+leader.Host, "PGUSER=postgres", "PGPASSWORD=super-secret")
			if out, err := c.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		}
	}
	return map[string]func(string) error{
		"psql":     program("timeout", "--preserve-status", "--signal=INT", "1", filepath.Join(leader.Cluster.PGBinDir, "psql"), "-Xc"),
		"psycopg2": program("/usr/bin/python3", "-c", psycopgInsertSource),
		"pgJDBC":   program("java", "-cp", classPath, source),
		"lib/pq": func(statement string) error {
			db, err := sql.Open("postgres", "sslmode=disable user=postgres password=super-secret host="+leader.Host)
			if err != nil {
				return err
			}
			defer func() { _ = db.Close() }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err = db.ExecContext(ctx, statement)
			return err
		},
	}
}

// TestPrivilegedCanceledCommitIsNotLost cuts replication, has clients cancel their commits, and then replaces the leader. Until
// then the agents reach each other, so that no suspension of the sessions hides a commit that the hold has let through (hazard B3).
func TestPrivilegedCanceledCommitIsNotLost(t *testing.T) {
	for _, version := range pgtest.Versions() {
		t.Run(version, func(t *testing.T) {
			c := rig.New(t, rig.Options{PGVersion: version, Nodes: 3, BootstrapDCS: rig.InitDCS, Machines: rig.NewSwitch(t, 3)})
			c.StartAll()
			old := c.AwaitReady()
			admin := connectTo(t, old)
			_, err := admin.Exec(t.Context(), "CREATE TABLE paid (driver text)")
			require.NoError(t, err)
			for _, standby := range c.OtherNodes(old) {
				require.NoError(t, old.Machine().IP("rule add to "+standby.Host+" ipproto tcp sport 5432 blackhole"))
			}

			results := map[string]chan error{}
			for driver, run := range cancelingClients(t, old) {
				statement, result := "INSERT INTO paid VALUES ('"+driver+"')", make(chan error, 1)
				results[driver] = result
				go func() { result <- run(statement) }()
				rig.Eventually(t, time.Minute, driver+" has canceled its commit", func() bool {
					var pid int
					_ = admin.QueryRow(t.Context(), "SELECT pid FROM pg_stat_activity WHERE query = $1", statement).Scan(&pid)
					return osproc.ReadStat(pid).State == "T" || len(result) > 0
				})
				if len(result) > 0 {
					require.Failf(t, "the commit has returned without a standby", "%s: %v", driver, <-result)
				}
			}

			old.Isolate()
			require.NoError(t, old.Machine().IP(cutFromDCS(c)))
			var next *rig.Node
			rig.Eventually(t, time.Minute, "a standby has taken over", func() bool {
				for _, d := range c.OtherNodes(old) {
					if d.IsPrimary() {
						next = d
					}
				}
				return next != nil
			})
			var rows int
			require.NoError(t, connectTo(t, next).QueryRow(t.Context(), "SELECT count(*) FROM paid").Scan(&rows))
			require.Zero(t, rows, "the commits were replicated, so the test proves nothing")
			for driver, result := range results {
				require.Error(t, <-result, "%s reports a lost commit as successful", driver)
			}
		})
	}
}

// cutFromDCS returns the command of ip(8) by which a machine loses the cluster's DCS server, but not the test's clients.
func cutFromDCS(c *rig.Cluster) string {
	_, port, _ := strings.Cut(c.Store.Addrs(0)[0], ":")
	return "rule add to " + rig.SwitchAddress + " ipproto tcp dport " + port + " blackhole"
}

// connectTo connects to a member on a machine of its own, and waits until it admits clients.
func connectTo(t *testing.T, d *rig.Node) (conn *pgx.Conn) {
	t.Helper()
	rig.Eventually(t, time.Minute, d.Name+" admits clients", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		conn, _ = pgx.Connect(ctx, "sslmode=disable user=postgres password=super-secret host="+d.Host)
		return conn != nil
	})
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}
