package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/admin"
)

// TestBackends checks that a section reaches the daemon's own code for it, which rejects the settings.
func TestBackends(t *testing.T) {
	for section, settings := range map[string]string{
		"etcd3":         "{host: nowhere, cacert: /no/such/file, protocol: https}",
		"consul":        "{host: nowhere, cacert: /no/such/file, scheme: https}",
		"zookeeper":     "{hosts: [nowhere], cacert: /no/such/file, use_ssl: on}",
		"embedded_etcd": "{listen: '127.0.0.1:1', data_dir: /no/such/dir, cacert: /no/such/file}",
	} {
		environ := []string{"PATRONI_CONFIGURATION=scope: demo\n" + section + ": " + settings}
		c, err := admin.LoadConfig("", admin.LoadOptions{Environ: environ, Backends: Options{}.Backends()})
		require.NoError(t, err)
		_, err = c.OpenDCS(t.Context())
		require.ErrorContains(t, err, section+": ")
		require.ErrorContains(t, err, "/no/such/file")
	}
}
