package configgen

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/internal/pg/archivefilter"
)

// TestSampleIsValid checks that a sample needs only a DCS, and that the environment overrides its defaults.
func TestSampleIsValid(t *testing.T) {
	f, err := Sample(t.Context(), []string{"PATRONI_SCOPE=demo", "PATRONI_REPLICATION_USERNAME=copier",
		"PATRONI_RESTAPI_LISTEN=10.0.0.1:8008", "PATRONI_RESTAPI_CONNECT_ADDRESS=10.0.0.1:8008"})
	require.NoError(t, err)
	c, warnings, err := config.Validate("sample", []byte(f.String()), []string{"PATRONI_ETCD3_HOST=etcd"})
	require.NoError(t, err)
	require.Empty(t, warnings)
	require.Equal(t, "demo", c.Scope)
	require.Equal(t, "10.0.0.1:8008", c.RestAPI.Listen)
	require.Contains(t, c.LocalSettings.HBA, "host replication copier all scram-sha-256")
}

func TestSecurityOptions(t *testing.T) {
	environ := []string{"PGSSLMODE=disable", "PGCHANNELBINDING=require"}
	want := map[string]any{"sslmode": "verify-full", "sslkey": `/a b/it's+`, "channel_binding": "require"}
	for _, dsn := range []string{
		`host=h password='sslcert=x' sslmode = verify-full sslkey='/a b/it\'s+'`,
		`sslkey=/a\ b/it\'s+ sslmode=verify-full`,
		`postgresql://u@h:5432/db?sslmode=verify-full&sslkey=/a%20b/it's+`,
	} {
		require.Equal(t, want, tlsAndAuthOptions(dsn, environ), dsn)
	}
}

// TestManagedParametersAreOmitted uses the parameters of a server that pgregent runs as a standby.
func TestManagedParametersAreOmitted(t *testing.T) {
	f, err := Sample(t.Context(), []string{"PATRONI_SCOPE=demo"})
	require.NoError(t, err)
	managed := map[string]string{"promote_trigger_file": "", "primary_conninfo": "host=pg1", "restart_after_crash": "off",
		"synchronous_standby_names": "ANY 1 (pg2)", "synchronized_standby_slots": "pg2"}
	f.setParameters(managed)
	f.setParameters(map[string]string{"work_mem": "5MB"})
	_, _, err = config.Validate("generated", []byte(f.String()), []string{"PATRONI_ETCD3_HOST=etcd"})
	require.NoError(t, err)
	for name := range managed {
		require.NotContains(t, f.String(), name)
	}
	require.Contains(t, f.String(), "work_mem")
}

func TestArchiveFilterIsRemoved(t *testing.T) {
	const command = "cp %p '/mnt/wal archive/%f'"
	f := File{}
	f.setParameters(map[string]string{"archive_command": archivefilter.WrapArchiveCommand(command)})
	require.Equal(t, command, f.ensureSection("postgresql.parameters")["archive_command"])
}
