//go:build linux

package local

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/pg/feature"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
	"github.com/pgregent/pgregent/postgres/local/internal/pgsql"
	"github.com/pgregent/pgregent/problem"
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

// TestManagedRolesAreRepaired damages the roles while synchronous commits cannot complete.
//
//make:ci
func TestManagedRolesAreRepaired(t *testing.T) {
	r, settings := newManagedPrimary(t)
	clock := r.cfg.Now()
	r.cfg.Now = func() time.Duration { return clock }
	r.recreateComponents()
	settings.UseRewind = true
	_, err := r.Configure(t.Context(), settings, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	admin := r.session("", nil)
	defer pgsql.Close(admin)
	r.must(pgsql.Exec(t.Context(), admin, "ALTER SYSTEM SET synchronous_standby_names = absent"))
	r.must(pgsql.Exec(t.Context(), admin, "ALTER SYSTEM SET log_statement = 'all'"))
	r.must(r.Reload(t.Context()))
	const roles = `SELECT string_agg(xmin::text, ',' ORDER BY rolname) FROM pg_authid`
	intact := r.sql(roles)
	require.True(t, r.Observe(t.Context()).Responding)
	require.Equal(t, intact, r.sql(roles), "intact roles were changed")

	replicator := pgsql.QuoteIdent(r.cfg.Replication.Username)
	for _, damage := range []string{
		"ALTER ROLE " + replicator + " NOLOGIN NOREPLICATION CONNECTION LIMIT 0 VALID UNTIL 'yesterday' PASSWORD 'imported'",
		"ALTER ROLE rewinder NOLOGIN PASSWORD NULL",
		"REVOKE ALL ON FUNCTION pg_read_binary_file(text) FROM rewinder",
		"REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, rewinder",
		"DROP OWNED BY rewinder; DROP ROLE rewinder, " + replicator,
		"ALTER ROLE CURRENT_USER NOLOGIN PASSWORD NULL",
	} {
		r.must(pgsql.Exec(t.Context(), admin, damage))
		clock += time.Minute
		require.True(t, r.Observe(t.Context()).Responding, damage)
		results := r.Probe(t.Context(), feature.ProbeOptions{Peers: []postgres.Source{r.source()}, Rewind: true})
		var kinds []feature.ProbeKind
		for _, result := range results {
			require.Equal(t, feature.ProbePassed, result.Outcome, "%s: %+v", damage, result)
			kinds = append(kinds, result.Kind)
		}
		require.Contains(t, kinds, feature.ProbeRewind, damage)
	}
	require.Equal(t, "t", r.sql("SELECT rolpassword IS NULL FROM pg_authid WHERE rolname = current_user"))
	require.NotContains(t, r.proc.Log(), "SCRAM-SHA-256$")
}

// TestRemedyOfImpossibleRewind applies the printed remedies. Nothing observes the server, which would repair the role first.
func TestRemedyOfImpossibleRewind(t *testing.T) {
	r, settings := newManagedPrimary(t)
	settings.UseRewind = true
	_, err := r.Configure(t.Context(), settings, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	probe := func() feature.ProbeResult {
		results := r.Probe(t.Context(), feature.ProbeOptions{Peers: []postgres.Source{r.source()}, Rewind: true})
		i := slices.IndexFunc(results, func(p feature.ProbeResult) bool { return p.Kind == feature.ProbeRewind })
		require.GreaterOrEqual(t, i, 0, "%+v", results)
		return results[i]
	}
	for _, damage := range []string{"REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, rewinder",
		"REVOKE ALL ON FUNCTION pg_read_binary_file(text) FROM rewinder"} {
		r.sql(damage)
		failure := probe()
		require.Equal(t, feature.ProbeFailed, failure.Outcome, damage)
		r.sqlIn("postgres", failure.Action.Object)
		require.Equal(t, feature.ProbePassed, probe().Outcome, damage)
	}
}

// TestAgentDatabaseIsRestored applies the printed remedies. The clock stands still, so no periodic retry helps the agent.
//
//make:ci
func TestAgentDatabaseIsRestored(t *testing.T) {
	r, settings := newManagedPrimary(t)
	clock := r.cfg.Now()
	r.cfg.Now = func() time.Duration { return clock }
	r.recreateComponents()
	settings.UseRewind = true
	_, err := r.Configure(t.Context(), settings, postgres.RolePrimary, postgres.Upstream{})
	r.must(err)
	r.sql("CREATE DATABASE app")
	admin := r.session("app", nil)
	defer pgsql.Close(admin)
	const sessionsIn = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND datname = "
	for _, damage := range []string{"DROP DATABASE postgres WITH (FORCE)", "ALTER DATABASE postgres ALLOW_CONNECTIONS false"} {
		r.must(pgsql.Exec(t.Context(), admin, damage))
		r.must(pgsql.Exec(t.Context(), admin, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = 'postgres'"))
		st := r.until("the agent uses template1", func(st postgres.Status) bool {
			return st.Responding && problem.Find(st.Problems, problemcode.SessionRejected).Cause != ""
		})
		remedy := strings.Split(problem.Find(st.Problems, problemcode.SessionRejected).Remedy, "`")
		require.Len(t, remedy, 3, damage)
		r.must(pgsql.Exec(t.Context(), admin, remedy[1]))

		require.Equal(t, feature.SessionPassed, r.ProbeSession(t.Context()).Outcome, damage)
		r.until("the agent has left template1", func(st postgres.Status) bool {
			return st.Responding && r.sql(sessionsIn+"'template1'") == "0"
		})
		require.Empty(t, r.Observe(t.Context()).Problems, damage)
		require.Equal(t, "t", r.sql("SELECT has_function_privilege('rewinder', 'pg_read_binary_file(text)', 'EXECUTE')"), damage)
	}
}
