package etcddcs_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/admin/etcddcs"
)

func TestBackendReadsEtcd3Section(t *testing.T) {
	config, err := admin.LoadConfig("", admin.LoadOptions{
		Environ:  []string{"PATRONI_SCOPE=demo", "PATRONI_ETCD3_HOST=etcd1", "PATRONI_ETCD3_PORT=70000"},
		Backends: []admin.Backend{etcddcs.Backend()},
	})
	require.NoError(t, err)
	_, err = config.OpenDCS(t.Context())
	require.ErrorContains(t, err, `etcd3: port is "70000"`)
}
