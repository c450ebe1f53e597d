package embedded

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// initOnMachines creates a cluster with one member on each machine. advertise returns the host of a member.
func initOnMachines(t *testing.T, machines []*rig.Namespace, advertise func(*initrig.Member) string, options ...string) *initrig.Cluster {
	c := initrig.New(t)
	for i, machine := range machines {
		m := c.NewMember(fmt.Sprintf("pg%d", i+1))
		m.Namespace = machine
		m.Host = advertise(m)
		if i == 0 {
			m.Init(append(options, "--listen", "0.0.0.0")...)
			continue
		}
		m.StartJoin("--listen", "0.0.0.0")
		m.AwaitReady()
	}
	awaitFaultTolerance(t, c)
	return c
}

// awaitFaultTolerance waits until all members vote and replicate, and returns the leader.
func awaitFaultTolerance(t *testing.T, c *initrig.Cluster) *initrig.Member {
	t.Helper()
	leader := c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool {
		out, _ := leader.Command("list")
		return strings.Contains(out, "survives the loss of any one machine without losing")
	}), "the cluster is not ready for a failover")
	return leader
}

// TestPrivilegedQuorumAfterPartition separates all members for so long that TCP's next retransmission is more than 20 s away
// when the partition heals.
func TestPrivilegedQuorumAfterPartition(t *testing.T) {
	machines := rig.NewSwitch(t, 3)
	c := initOnMachines(t, machines, func(m *initrig.Member) string { return m.Namespace.Address(1) })
	for i, machine := range machines {
		rig.Partition(t, machine, machines[(i+1)%len(machines)])
	}
	<-time.After(30 * time.Second) // the duration of the fault
	recoveries := func() int { return strings.Count(c.Members[0].Log(), "DCS is reachable again") }
	before := recoveries()
	for _, machine := range machines {
		machine.HealPartitions(t)
	}
	healed := time.Now()
	rig.Eventually(t, timeout, "the agent reaches the DCS", func() bool { return recoveries() > before })
	t.Log("the DCS was back after", time.Since(healed))
	require.Less(t, time.Since(healed), 5*time.Second)
	c.AwaitHealthy()
}

// TestPrivilegedDNSOutage loses the leader, restarts it and the proxy, and clones a member, all while DNS does not respond.
// Afterward a standby must follow a changed answer.
func TestPrivilegedDNSOutage(t *testing.T) {
	machines := rig.NewSwitch(t, 3)
	names := initrig.StartNameServer(t)
	c := initOnMachines(t, machines, func(m *initrig.Member) string {
		names.Set(m, m.Namespace.Address(1))
		return m.Name
	}, "--set", "postgresql.parameters.wal_receiver_timeout=5s")
	members := slices.Clone(c.Members)
	c.Exec("CREATE USER app PASSWORD 'app'; CREATE SCHEMA AUTHORIZATION app CREATE TABLE t ()")

	proxy := c.NewMember("proxy")
	proxy.Witness = true // It is not a data member.
	tokenFile, stateFile := filepath.Join(c.RootDir, "token"), filepath.Join(c.RootDir, "proxy.state")
	require.NoError(t, os.WriteFile(tokenFile, []byte(members[0].Run("token", "create", "--proxy")), 0o600))
	port := postgrestest.FreePort(t)
	startProxy := func() {
		proxy.Launch("proxy", "--token-file", tokenFile, "--state-file", stateFile, "--listen", fmt.Sprint("127.0.0.1:", port))
	}
	awaitCommit := func() {
		t.Helper()
		var err error
		initrig.Await(func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // less than the resolver's timeout
			defer cancel()
			var conn *pgx.Conn
			if conn, err = pgx.Connect(ctx, fmt.Sprintf("postgres://app:app@127.0.0.1:%d/postgres?sslmode=require", port)); err == nil {
				defer func() { _ = conn.Close(ctx) }()
				_, err = conn.Exec(ctx, "INSERT INTO t DEFAULT VALUES")
			}
			return err == nil
		})
		require.NoError(t, err)
	}
	startProxy()
	awaitCommit()
	rig.Eventually(t, timeout, "the last member's address is saved", func() bool {
		files, _ := filepath.Glob(c.RootDir + "/*/data.pgregent/addresses.json")
		return !slices.ContainsFunc(append(files, stateFile+".addresses"), func(file string) bool {
			text, _ := os.ReadFile(file)
			return !strings.Contains(string(text), machines[2].Address(1))
		})
	})

	names.IsDown.Store(true)
	awaitCommit()
	lost := awaitFaultTolerance(t, c)
	lost.Kill()
	c.AwaitHealthy()
	awaitCommit()
	proxy.Stop()
	startProxy()
	awaitCommit()
	lost.Start()
	leader := awaitFaultTolerance(t, c)
	leader.Run("reinit", "main", lost.Name, "--force", "--wait")
	require.Same(t, leader, awaitFaultTolerance(t, c))

	names.IsDown.Store(false)
	temporary := leader.Namespace.Address(2)
	require.NoError(t, leader.Namespace.IP("address add "+temporary+"/8 dev eth0"))
	names.Set(leader, temporary)
	lost.Stop()
	lost.Start()
	const upstreamAddress = `SELECT substring(conninfo FROM 'hostaddr=(\S+)') FROM pg_stat_wal_receiver WHERE status = 'streaming'`
	lost.AwaitValue(upstreamAddress, temporary)
	names.Set(leader, leader.Namespace.Address(1))
	require.NoError(t, leader.Namespace.IP("address delete "+temporary+"/8 dev eth0"))
	lost.AwaitValue(upstreamAddress, leader.Namespace.Address(1))
	awaitCommit()
}
