package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs/zookeeper"
)

func TestZooKeeperConfig(t *testing.T) {
	got, err := zookeeperConfig(map[string]any{"hosts": []any{"a:1", "b"}, "use_ssl": true, "cacert": "ca", "cert": "c",
		"key": "k", "key_password": "p",
		"verify": "off", "set_acls": map[string]any{"CN=pg1": []any{"READ", "WRITE"}},
		"auth_data": map[string]any{"digest": "u:p"}})
	require.NoError(t, err)
	require.Equal(t, zookeeper.Config{Hosts: []string{"a:1", "b"}, UseSSL: true, CACert: "ca", Cert: "c", Key: "k",
		KeyPassword: "p", Insecure: true,
		SetACLs: map[string][]string{"CN=pg1": {"READ", "WRITE"}}, AuthData: map[string]string{"digest": "u:p"}}, got)
	got, err = zookeeperConfig(map[string]any{"hosts": "['a:1','b']"})
	require.NoError(t, err)
	require.False(t, got.Insecure, "certificates must be verified by default")
	_, err = zookeeperConfig(map[string]any{"set_acls": map[string]any{"CN=pg1": "READ"}})
	require.ErrorContains(t, err, "expected a list of permissions")
}
