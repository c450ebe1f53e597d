package configgen

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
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
	want := map[string]string{"sslmode": "verify-full", "sslkey": `/a b/it's+`, "channel_binding": "require"}
	for _, dsn := range []string{
		`host=h password='sslcert=x' sslmode = verify-full sslkey='/a b/it\'s+'`,
		`sslkey=/a\ b/it\'s+ sslmode=verify-full`,
		`postgresql://u@h:5432/db?sslmode=verify-full&sslkey=/a%20b/it's+`,
	} {
		require.Equal(t, want, securityOptions(dsn, environ), dsn)
	}
}
