//go:build linux

package embeddeddcs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplaceHost(t *testing.T) {
	const text = `restapi:
  listen: 10.0.0.1:8008 # a comment about 10.0.0.1:8008
  connect_address: "10.0.0.1:8008"
embedded_etcd:
  listen: 0.0.0.0:2379
  peer_connect_address: 10.0.0.1:2380
  connect_address: 10.0.0.10:2379
  hosts: [10.0.0.1:2379]
postgresql:
  listen: 10.0.0.1,localhost:5432
`
	changed, err := replaceHost([]byte(text), "10.0.0.1", "fd00::1")
	require.NoError(t, err)
	require.Equal(t, `restapi:
  listen: "[fd00::1]:8008" # a comment about 10.0.0.1:8008
  connect_address: "[fd00::1]:8008"
embedded_etcd:
  listen: 0.0.0.0:2379
  peer_connect_address: "[fd00::1]:2380"
  connect_address: 10.0.0.10:2379
  hosts: [10.0.0.1:2379]
postgresql:
  listen: "fd00::1,localhost:5432"
`, string(changed))

	_, err = replaceHost([]byte(text), "10.0.0.1", "db.example.com")
	require.ErrorContains(t, err, "listen")
	_, err = replaceHost([]byte(text), "10.0.0.2", "10.0.0.3")
	require.ErrorContains(t, err, "connect_address")
}
