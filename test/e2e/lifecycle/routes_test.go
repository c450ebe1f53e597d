package lifecycle

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/diagnose/check"
	"github.com/pgregent/pgregent/internal/testing/testserver/bouncerserver"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestCheckTestsRoutesAndConsumers breaks a pooler in several ways, and lets a logical consumer fall behind.
func TestCheckTestsRoutesAndConsumers(t *testing.T) {
	pooler := bouncerserver.New(t)
	c := initrig.New(t)
	leader := c.NewMember("pg1")
	leader.Run(append([]string{"init", "--no-start", "--set", "postgresql.parameters.wal_level=logical"}, leader.Options()...)...)
	config, err := os.ReadFile(leader.Config)
	require.NoError(t, err)
	config = fmt.Appendf(config, "pgbouncer: {consoles: ['%s'], server: '127.0.0.1:%d'}\n", pooler.AdminDSN(), leader.PGPort)
	require.NoError(t, os.WriteFile(leader.Config, config, 0o600))
	leader.Init(initrig.CommitAlone)
	standby := c.Join("pg2")
	c.AwaitHealthy()

	// await waits for a finding with the code whose cause has the evidence. Without evidence, it waits
	// until there is no such finding.
	await := func(code, evidence string) {
		t.Helper()
		var out string
		reached := initrig.Await(func() bool {
			var result check.Result
			out, _ = standby.Command("check", "--format", "json", "--max-consumer-delay", "1s")
			require.NoError(t, json.Unmarshal([]byte(out), &result))
			found := slices.ContainsFunc(result.Findings, func(f check.Finding) bool {
				return string(f.Code) == code && strings.Contains(f.Cause, evidence)
			})
			return found == (evidence != "")
		})
		require.True(t, reached, "%s %q:\n%s", code, evidence, out)
	}
	forwardTo := func(m *initrig.Member, settings ...string) {
		pooler.Kill()
		pooler.Start(fmt.Sprintf("127.0.0.1:%d", m.PGPort), append(settings, "server_login_retry = 0.1")...)
	}

	await("route_broken", "connection refused")
	forwardTo(leader, "server_tls_sslmode = verify-ca") // It does not have the cluster's CA.
	await("route_broken", "cannot log in to the server")
	forwardTo(leader)
	await("not_tested", `"admin"`)
	c.Exec("CREATE ROLE admin LOGIN PASSWORD 'console'")
	await("not_tested", "")
	await("route_broken", "")
	forwardTo(standby)
	await("route_broken", "another server")

	c.Exec("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
	c.Exec("CREATE TABLE unread ()")
	await("consumer_stalled", "no consumer is connected")
	c.Exec("SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)")
	await("consumer_stalled", "")
}
