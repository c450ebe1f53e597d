package features

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// proxyFeatures run on a cluster of one member.
var proxyFeatures = []feature{
	{name: "open all sessions, and query each twice", bare: "direct connections", steps: steps{
		viaProxy:     func(f *fixture) sample { return f.cluster().throughProxy(false, false) },
		viaKeptProxy: func(f *fixture) sample { return f.cluster().throughProxy(true, false) },
		bare:         func(f *fixture) sample { return f.cluster().useSessions(f.cluster().leader.PGPort, "verify-full", nil) }}},
	{name: "proxy status", steps: steps{viaCLI: func(f *fixture) sample { return f.cluster().throughProxy(true, true) }}},
}

// throughProxy starts pgregent proxy, and uses the address that forwards sessions or the one that keeps them. If timesStatus is
// set, it returns the cost of proxy status while the sessions are open.
func (c *cluster) throughProxy(keep, timesStatus bool) sample {
	forwarding, keeping := postgrestest.FreePort(c.T), postgrestest.FreePort(c.T)
	address := func(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
	proxy := exec.Command(rig.ProgramPath("pgregent"), "proxy", "--token-file", c.f.writeFile(c.leader.Run("token", "create", "--proxy")),
		"--listen", address(forwarding), "--keep-listen", address(keeping))
	require.NoError(c.T, proxy.Start())
	defer func() { _, _ = proxy.Process.Kill(), proxy.Wait() }()
	port, sslMode := forwarding, "verify-full"
	if keep {
		port, sslMode = keeping, "disable" // The proxy encrypts.
	}
	c.f.await("the proxy listens", func() bool {
		conn, err := net.Dial("tcp", address(port))
		return err == nil && conn.Close() == nil
	})
	pids := []int{proxy.Process.Pid}
	if !timesStatus {
		return c.f.withDaemons(pids, func() sample { return c.useSessions(port, sslMode, nil) })
	}
	var status sample
	c.useSessions(port, sslMode, func() {
		status = c.f.withDaemons(pids, func() sample {
			s, out := c.f.run(command{args: []string{rig.ProgramPath("pgregent"), "proxy", "status", "--address", address(port), "-f", "json"}})
			require.Contains(c.T, out, fmt.Sprintf(`"movable":%d,`, c.f.sessions))
			return s
		})
	})
	return status
}

// useSessions opens the fixture's sessions with a query each, and repeats the query when all of them are open. It calls whileOpen,
// unless that is nil, before it closes them.
func (c *cluster) useSessions(port int, sslMode string, whileOpen func()) sample {
	user := c.f.newName("app")
	c.Exec("CREATE USER " + user + " PASSWORD 'secret'")
	config, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres user=%s password=secret sslmode=%s sslrootcert=%s",
		port, user, sslMode, c.leader.PKIFile("ca.crt")))
	require.NoError(c.T, err)
	conns := make([]*pgconn.PgConn, c.f.sessions)
	defer c.closeSessions(conns)
	s := c.f.call(func(ctx context.Context) error {
		query := func(i int) error { return conns[i].Exec(ctx, "SELECT repeat('x', 1000)").Close() }
		err := forEachSession(len(conns), func(i int) (err error) {
			if conns[i], err = pgconn.ConnectConfig(ctx, config); err != nil {
				return err
			}
			return query(i)
		})
		if err != nil {
			return err
		}
		return forEachSession(len(conns), query)
	})
	if whileOpen != nil {
		whileOpen()
	}
	return s
}

// closeSessions closes the sessions in batches, and waits until their backends have exited. These members lack CAP_SYS_NICE, so
// thousands of exits at once would keep them from renewing the lease.
func (c *cluster) closeSessions(conns []*pgconn.PgConn) {
	remaining := len(conns)
	for batch := range slices.Chunk(conns, 200) {
		for _, conn := range batch {
			if conn != nil {
				_ = conn.Close(c.T.Context())
			}
		}
		remaining -= len(batch)
		c.leader.AwaitValue(fmt.Sprintf("SELECT count(*) <= %d FROM pg_stat_activity WHERE usename LIKE 'app%%'", remaining), "t")
	}
}

// forEachSession calls do with each index below count, a few at a time.
func forEachSession(count int, do func(i int) error) error {
	var errs [4]error
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := w; i < count && errs[w] == nil; i += len(errs) {
				errs[w] = do(i)
			}
		})
	}
	workers.Wait()
	return errors.Join(errs[:]...)
}
