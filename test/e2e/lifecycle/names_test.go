package lifecycle

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestCertificateNames follows names through a join, the return of a member, a replacement of the CA and their removal.
// It never waits for a name, because the commands promise that it is in effect when they return.
func TestCertificateNames(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", initrig.CommitAlone, "--set", "certificate_names=first.example")
	setNames := func(names string) (string, error) {
		return pg1.Command("edit-config", "--protected", "--force", "--set", "certificate_names="+names)
	}
	mustSetNames := func(names string) {
		out, err := setNames(names)
		require.NoError(t, err, out)
	}
	requireNames := func(m *initrig.Member, want ...string) {
		t.Helper()
		var valid []string
		for _, name := range []string{"first.example", "second.example", "192.0.2.5"} {
			if acceptsName(t, m, name) {
				valid = append(valid, name)
			}
		}
		require.Equal(t, want, valid, m.Name)
		require.True(t, acceptsName(t, m, m.Host))
		require.True(t, acceptsName(t, m, "localhost"))
	}
	requireNames(pg1, "first.example")
	session, err := pg1.Connect(t.Context())
	require.NoError(t, err)
	defer func() { _ = session.Close(t.Context()) }()

	mustSetNames("second.example,192.0.2.5," + pg1.Host)
	requireNames(pg1, "second.example", "192.0.2.5")
	require.Contains(t, pg1.Run("show-config", "--protected"), "second.example")
	_, err = setNames("second.example:5432")
	require.ErrorContains(t, err, "certificate_names")

	t.Log("the dynamic configuration cannot add a name")
	_, _ = pg1.Command("edit-config", "--force", "--set", "certificate_names=[first.example]")

	pg2 := c.Join("pg2")
	c.Join("pg3", "--witness")
	c.AwaitHealthy()
	requireNames(pg1, "second.example", "192.0.2.5")
	requireNames(pg2, "second.example", "192.0.2.5")

	t.Log("a replacement of the CA keeps the names")
	dir := filepath.Join(c.RootDir, "new-ca")
	pg1.Run("ca", "create", dir)
	for _, step := range []string{"trust", "switch", "retire"} {
		for _, m := range c.Members {
			m.Run("ca", step, filepath.Join(dir, m.Name+".json"))
			c.AwaitHealthy()
		}
	}
	requireNames(pg2, "second.example", "192.0.2.5")

	t.Log("a member that was stopped catches up")
	pg2.Stop()
	mustSetNames("first.example")
	pg2.Start()
	c.AwaitHealthy()
	require.True(t, initrig.Await(func() bool { return acceptsName(t, pg2, "first.example") }))

	t.Log("names can be removed, also while the cluster is paused")
	pg1.Run("pause", "--wait")
	mustSetNames("null")
	requireNames(pg1)
	requireNames(pg2)
	require.NoError(t, session.Ping(t.Context()), "PostgreSQL was not restarted")
	pg1.Run("resume", "--wait")

	t.Log("the sections vip and dns need no command")
	pg2.Stop()
	text, err := os.ReadFile(pg2.Config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(pg2.Config, append(text, `
vip: {interface: lo, addresses: [192.0.2.5/24]}
dns: {servers: 192.0.2.53, zone: example, name: Second.example., targets: 192.0.2.2, key: "hmac-sha256:key:c2VjcmV0"}
`...), 0o600))
	pg2.Start()
	pg2.AwaitValue("SELECT 1", "1")
	requireNames(pg2, "second.example", "192.0.2.5")
}

// acceptsName reports whether a client with sslmode=verify-full can reach a member's PostgreSQL under a name.
func acceptsName(t *testing.T, m *initrig.Member, name string) bool {
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s port=%d dbname=postgres user=%s password=%s sslmode=verify-full "+
		"sslrootcert=%s connect_timeout=10", m.Host, m.PGPort, m.Cluster.Superuser, m.Password("superuser"), m.PKIFile("ca.crt")))
	require.NoError(t, err)
	config.TLSConfig.ServerName = name
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		require.ErrorAs(t, err, new(*tls.CertificateVerificationError))
		return false
	}
	require.NoError(t, conn.Close(t.Context()))
	return true
}
