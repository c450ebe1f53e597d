package setup

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/security/join"
)

func TestJoiningMemberCopiesProxySection(t *testing.T) {
	f := configFile{
		Candidate: join.Candidate{Listen: "10.0.0.2", Ports: map[join.Service]int{join.ReadProxy: 7001}},
		Cluster:   join.ClusterInfo{Proxy: map[string]any{"listen": "10.0.0.1:5433", "read_listen": "*:5434", "max_lag": "1MB"}},
	}
	inheritProxyPorts(f.Candidate, f.Cluster)
	var w yamlFileWriter
	f.writeProxy(&w)
	require.Contains(t, w.text.String(), "proxy:\n  listen: 10.0.0.2:5433\n  max_lag: 1MB\n  read_listen: 10.0.0.2:7001\n")
}
