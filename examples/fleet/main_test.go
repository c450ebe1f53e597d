package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgregent/pgregent/examples/internal/program"
	"github.com/pgregent/pgregent/examples/member"
	"github.com/pgregent/pgregent/ha"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/postgres/postgrestest"
)

func TestMain(m *testing.M) {
	program.Main(func() {
		if net.ParseIP(os.Args[1]) != nil {
			main()
			return
		}
		member.Run(func(*ha.Config) {})
	})
	os.Exit(postgrestest.Main(m))
}

// startCluster starts the members pg1, pg2 and so on, one on each of the machines. pg1 is the leader.
func startCluster(t *testing.T, cluster, endpoint string, machines ...string) (members []*program.Program) {
	t.Setenv(member.ClusterEnv, cluster)
	for i, machine := range machines {
		name := fmt.Sprintf("pg%d", i+1)
		address := func() string { return fmt.Sprintf("%s:%d", machine, postgrestest.FreePort(t)) }
		api := address()
		m := program.Start(t, name, filepath.Join(t.TempDir(), name), address(), api, endpoint)
		m.APIURL = "http://" + api
		ready := m.IsStreaming
		if i == 0 {
			ready = m.IsPrimary
		}
		program.WaitUntil(t, name+" of "+cluster+" has started", ready)
		members = append(members, m)
	}
	return members
}

// awaitFailoverReady waits until every member is running and the check of their cluster finds nothing critical.
func awaitFailoverReady(t *testing.T, members []*program.Program) {
	client, err := admin.New(admin.Config{Members: []string{members[0].APIURL}, Username: "admin", Password: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	for _, m := range members {
		program.WaitUntil(t, m.APIURL+" is running", func() bool { return m.IsPrimary() || m.IsStreaming() })
	}
	program.WaitUntil(t, "a failover is possible", func() bool {
		result, err := client.Check(t.Context(), admin.CheckOptions{})
		return err == nil && (result.Verdict == health.SeverityOK || result.Verdict == health.SeverityWarning)
	})
}

func TestFleet(t *testing.T) {
	const drained, other = "127.0.0.2", "127.0.0.3"
	endpoint := etcdserver.Start(t, 1).URLs()[0]
	orders := startCluster(t, "orders", endpoint, drained, drained, other)
	billing := startCluster(t, "billing", endpoint, drained, other)
	file := filepath.Join(t.TempDir(), "billing.yml")
	config := fmt.Sprintf("scope: billing\nrestapi: {connect_address: %q, authentication: {username: admin, password: secret}}\n",
		strings.TrimPrefix(billing[0].APIURL, "http://"))
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(want ...string) {
		t.Helper()
		awaitFailoverReady(t, orders)
		awaitFailoverReady(t, billing)
		fleet := program.Start(t, drained, orders[1].APIURL, file)
		fleet.Wait()
		t.Log(fleet.Output())
		for _, line := range want {
			if !strings.Contains(fleet.Output(), line) {
				t.Errorf("the output lacks %q", line)
			}
		}
		if !orders[2].IsPrimary() || !billing[1].IsPrimary() {
			t.Fatalf("the primaries are not on %s", other)
		}
	}
	run("cluster orders", "orders: moved the leader from pg1 to pg3\n", "cluster billing", "billing: moved the leader from pg1 to pg2\n")
	run("orders: the leader is not on "+drained, "billing: the leader is not on "+drained)
}
