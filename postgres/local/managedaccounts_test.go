//go:build linux

package local

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// newManagedPrimary bootstraps a cluster with managed accounts. Its superuser is not named like the operating system user.
func newManagedPrimary(t *testing.T) (*rig, postgres.Settings) {
	r := newRig(t, "15", func(c *Config) {
		c.ManageAccounts = true
		c.Superuser.Username = "the agent"
		c.Rewind = Credentials{Username: "rewinder", Password: "canary-4713"}
	})
	r.must(r.Initdb(t.Context(), nil))
	settings := with(r.settings(), "unix_socket_directories", t.TempDir())
	r.start(postgres.RolePrimary, settings, postgres.Upstream{})
	r.must(r.PrepareCluster(t.Context()))
	return r, settings
}

//make:ci
func TestManagedAccountsNeedNoSuperuserPassword(t *testing.T) {
	r, settings := newManagedPrimary(t)
	configure := func(s postgres.Settings) postgres.ConfigureResult {
		result, err := r.Configure(t.Context(), s, postgres.RolePrimary, postgres.Upstream{})
		r.must(err)
		return result
	}
	r.sql("ALTER ROLE CURRENT_USER PASSWORD 'changed' VALID UNTIL 'yesterday'")
	require.False(t, configure(settings).Changed)
	require.NoFileExists(t, r.dir.Join("pg_ident.conf"+datadir.RefusedSuffix))

	t.Log("pg_hba and pg_ident do not mention the agent")
	strict := settings
	strict.HBA = []string{"local all all reject", "host all app all scram-sha-256"}
	strict.Ident = []string{"admins root postgres"}
	require.Empty(t, configure(strict).Rejected)
	require.Equal(t, "3", r.sql("SELECT count(*) FROM pg_hba_file_rules"))
	require.Empty(t, r.awaitStatus("it responds", func(st postgres.Status) bool { return st.Responding }).Problems)

	t.Log("the original files return")
	require.Empty(t, configure(settings).Rejected)
	ident, err := os.ReadFile(r.dir.Join("pg_ident.conf"))
	r.must(err)
	require.NotContains(t, string(ident), "admins")
	require.Equal(t, "1", r.sql("SELECT count(*) FROM pg_hba_file_rules WHERE auth_method = 'peer'"))

	t.Log("the socket cannot be turned off")
	require.Len(t, configure(with(settings, "unix_socket_directories", "")).Rejected, 1)
}
