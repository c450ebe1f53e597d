package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// BenchmarkPooledSwitchover compares the longest wait of a client in a switchover through pgregent proxy --pool with that through
// a PgBouncer that an earlier build pauses by its pgbouncer section. Both clusters run at once, and switch over in turns.
func BenchmarkPooledSwitchover(b *testing.B) {
	if *baselineDir == "" {
		b.Skip("-baseline is not set")
	}
	pgBouncer := os.Getenv("PGREGENT_PGBOUNCER")
	require.NotEmpty(b, pgBouncer, `PgBouncer is missing; run .ci/deps all and eval "$(.ci/env)"`)
	machines := rig.NewSwitch(b, 6)
	current := newCluster(b, machines[:3], "").startPool(pgBouncer)
	baseline := newCluster(b, machines[3:], *baselineDir).startConfiguredPgBouncer(pgBouncer)
	pools := []*pool{current, baseline}
	for range *repetitions {
		for _, p := range pools {
			p.measureSwitchover()
		}
	}

	for _, p := range pools {
		printFigure("longest wait, "+p.name, "s", p.longestWaits)
	}
	atMost("longest wait relative to the baseline", median(current.longestWaits)/median(baseline.longestWaits), 1.2)
}

// pool is a PgBouncer on the application's machine, with a proxy between it and the cluster.
type pool struct {
	*cluster
	name         string
	port         int
	healthySince time.Time
	longestWaits []float64 // in seconds, one for each switchover
}

func (c *cluster) writeProxyToken() string {
	return c.writeFile("proxy.token", c.Members[0].Run("token", "create", "--proxy"))
}

func (c *cluster) startPool(pgBouncer string) *pool {
	p := &pool{cluster: c, name: "proxy --pool", port: postgrestest.FreePort(c.b), healthySince: time.Now()}
	cmd := exec.Command(rig.ProgramPath("pgregent"), "proxy", "--pool", "--pgbouncer", pgBouncer,
		"--token-file", c.writeProxyToken(), "--listen", loopback(p.port))
	cmd.Env = append(os.Environ(), "PGUSER="+appUser, "PGPASSWORD="+appPassword)
	c.start(p.name, cmd)
	return p
}

// startConfiguredPgBouncer sets up PgBouncer by hand, from the configuration that the cluster's build generates.
func (c *cluster) startConfiguredPgBouncer(pgBouncer string) *pool {
	p := &pool{cluster: c, name: "baseline with the pgbouncer section", port: postgrestest.FreePort(c.b)}
	proxy := loopback(postgrestest.FreePort(c.b))
	c.start("proxy", exec.Command(filepath.Join(c.ProgramDir, "pgregent"), "proxy", "--token-file", c.writeProxyToken(), "--listen", proxy))
	users := c.writeFile("userlist.txt", fmt.Sprintf("%q %q\n%q %q\n", appUser, appPassword, "admin", "console"))
	config := c.Members[0].Run("config", "pgbouncer", "--server", proxy) + fmt.Sprintf(`listen_port = %d
unix_socket_dir =
auth_file = %s
admin_users = admin
server_tls_sslmode = verify-ca
server_tls_ca_file = %s
`, p.port, users, c.caFile())
	c.start("PgBouncer", exec.Command(pgBouncer, c.writeFile("pgbouncer.ini", config)))

	section := fmt.Sprintf("\npgbouncer: {consoles: ['postgres://admin:console@%s:%d/pgbouncer']}\n", rig.SwitchAddress, p.port)
	for _, m := range c.Members {
		text, err := os.ReadFile(m.Config)
		require.NoError(c.b, err)
		require.NoError(c.b, os.WriteFile(m.Config, append(text, section...), 0o600))
		m.Stop()
		m.Start()
		m.AwaitValue("SELECT true", "t")
		c.AwaitHealthy()
	}
	p.healthySince = time.Now()
	return p
}

// connect uses no named prepared statements, so that every release of PgBouncer works.
func (p *pool) connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.Connect(ctx, fmt.Sprintf("postgres://%s:%s@%s/postgres?sslmode=disable&default_query_exec_mode=exec",
		appUser, appPassword, loopback(p.port)))
}

// pooledClients is the number of clients of a pool.
const pooledClients = 20

// pooledClient is a session that commits every commitInterval, and stops at its first error.
type pooledClient struct {
	writer
	conn *pgx.Conn
}

func (c *pooledClient) run(ctx context.Context) error {
	for ; ctx.Err() == nil; rig.Sleep(ctx, commitInterval) {
		// Canceling a transaction would make PgBouncer close its server connection.
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), initrig.Timeout)
		var at time.Time
		err := pgx.BeginFunc(attempt, c.conn, func(tx pgx.Tx) error { return tx.QueryRow(attempt, insertReturning).Scan(&at) })
		cancel()
		if err != nil {
			return err
		}
		c.recordRow(at)
	}
	return nil
}

// measureSwitchover runs the clients during one switchover, and records the longest wait of any of them. The benchmark
// fails if a transaction does, so it also proves that the pool was paused.
func (p *pool) measureSwitchover() {
	leader := p.AwaitHealthy()
	candidate := p.Members[(slices.Index(p.Members, leader)+1)%len(p.Members)]
	rig.Sleep(p.b.Context(), max(0, time.Until(p.healthySince.Add(restTime))))

	ctx, stop := context.WithCancelCause(p.b.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	clients := make([]pooledClient, pooledClients)
	for i := range clients {
		client := &clients[i]
		var err error
		initrig.Await(func() bool {
			client.conn, err = p.connect(ctx)
			return err == nil
		})
		require.NoError(p.b, err, p.name)
		running.Go(func() {
			stop(client.run(ctx))
			_ = client.conn.Close(p.b.Context())
		})
	}
	awaitCommits := func() {
		since := time.Now()
		for i := range clients {
			rig.Eventually(p.b, initrig.Timeout, "commits through "+p.name, func() bool {
				require.NoError(p.b, context.Cause(ctx), p.name)
				_, ok := clients[i].outageSince(since)
				return ok
			})
		}
	}

	awaitCommits()
	began := time.Now()
	leader.Run("switchover", "main", "--candidate", candidate.Name, "--force")
	awaitCommits()
	var longest time.Duration
	for i := range clients {
		outage, _ := clients[i].outageSince(began)
		longest = max(longest, outage-commitInterval)
	}
	p.longestWaits = append(p.longestWaits, longest.Seconds())
	fmt.Printf("%s, from %s to %s: %.3f s\n", p.name, leader.Name, candidate.Name, longest.Seconds())

	leader.AwaitValue("SELECT pg_is_in_recovery()", "t")
	require.Same(p.b, candidate, p.AwaitHealthy())
	p.healthySince = time.Now()
}
