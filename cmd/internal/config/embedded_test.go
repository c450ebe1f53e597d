package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const witnessFile = `
name: w
scope: main
embedded_etcd:
  witness: true
  data_dir: /data/etcd
  cacert: /pki/ca.crt
  cert: /pki/member.crt
  key: /pki/member.key
`

func TestEmbeddedAddressDefaults(t *testing.T) {
	c, warnings, err := Validate("w.yml", []byte(witnessFile+"  listen: 0.0.0.0:2379\n  connect_address: w.example:2379\n"), nil)
	require.NoError(t, err)
	require.Empty(t, warnings)
	require.True(t, c.IsWitness())
	require.Equal(t, "/service/main", c.Embedded.Prefix)
	require.Equal(t, "0.0.0.0:2380", c.Embedded.PeerListen)
	require.Equal(t, "w.example:2380", c.Embedded.PeerConnectAddress)
}

func TestEmbeddedInvalidAddresses(t *testing.T) {
	for settings, field := range map[string]string{
		"":                         "embedded_etcd.listen",
		"  listen: w.example:2379": "embedded_etcd.listen",
		"  listen: 0.0.0.0:2379":   "embedded_etcd.connect_address",
		"  listen: 10.0.0.1:2379\n  hosts: [pg1]":        "embedded_etcd.hosts",
		"  listen: 10.0.0.1:2379\netcd3: {host: pg1:23}": "more than one DCS",
	} {
		_, _, err := Validate("w.yml", []byte(witnessFile+settings), nil)
		require.ErrorContains(t, err, field, settings)
	}
}
