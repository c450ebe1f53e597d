package lifecycle

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/diagnose/overview"
	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestVerdictAfterLossOfWitness checks that the metrics, check, list and the data of the status page agree.
func TestVerdictAfterLossOfWitness(t *testing.T) {
	c := initrig.New(t)
	members := []*initrig.Member{c.Init("pg1", initrig.CommitAlone), c.Join("pg2")}
	witness := c.Join("pg3", "--witness")
	leader := c.AwaitHealthy()
	get := prometheusClient(t, leader.PKIFile(""))
	awaitVerdict := func(want health.Severity) {
		for _, m := range members {
			line := fmt.Sprintf("pgregent_verdict{scope=\"main\",name=%q} %d\n", m.Name, want.ExitStatus())
			initrig.Await(func() bool { return strings.Contains(get(m, "/metrics"), line) })
			require.Contains(t, get(m, "/metrics"), line)
		}
	}
	awaitVerdict(health.SeverityOK)
	require.NotContains(t, leader.Run("list"), "Problem")

	witness.Kill()
	awaitVerdict(health.SeverityCritical)
	const summary = "CRITICAL: cluster main: dcs_voter_unreachable (pg3)"
	var out string
	initrig.Await(func() bool { // The witness may have been the raft leader.
		out, _ = leader.Command("check")
		return strings.HasPrefix(out, summary)
	})
	require.Contains(t, out, summary)
	for _, m := range members {
		require.Regexp(t, `\nCRITICAL: .*\n Problem on pg3: .*dcs_voter_unreachable`, m.Run("list"))
		var o overview.Overview
		require.NoError(t, json.Unmarshal([]byte(get(m, "/overview")), &o))
		require.Equal(t, health.SeverityCritical, o.Verdict.Severity)
		require.Contains(t, get(m, "/metrics"), `code="failover_impossible",severity="critical",member=""} 1`)
	}
	t.Log(leader.Run("list"))

	witness.Start()
	awaitVerdict(health.SeverityOK)
}

// prometheusClient returns a function that sends requests with the scheme, CA and credentials of
// docs/prometheus.yml. dir holds the files that the configuration names.
func prometheusClient(t *testing.T, dir string) func(m *initrig.Member, path string) string {
	text, err := os.ReadFile("../../../docs/prometheus.yml")
	require.NoError(t, err)
	var file struct {
		Jobs []struct {
			Scheme string
			TLS    map[string]string `yaml:"tls_config"`
			Auth   map[string]string `yaml:"basic_auth"`
		} `yaml:"scrape_configs"`
	}
	require.NoError(t, yaml.Unmarshal(text, &file))
	job := file.Jobs[0]
	roots, err := rest.LoadCertPool("ca_file", filepath.Join(dir, job.TLS["ca_file"]))
	require.NoError(t, err)
	password, err := os.ReadFile(filepath.Join(dir, job.Auth["password_file"]))
	require.NoError(t, err)
	client := &http.Client{Timeout: initrig.Timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	return func(m *initrig.Member, path string) string {
		request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("%s://%s:%d%s", job.Scheme, m.Host, m.APIPort, path), nil)
		require.NoError(t, err)
		request.SetBasicAuth(job.Auth["username"], strings.TrimSpace(string(password)))
		response, err := client.Do(request)
		require.NoError(t, err)
		defer func() { _ = response.Body.Close() }()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, response.StatusCode, "%s", body)
		return string(body)
	}
}
