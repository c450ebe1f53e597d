package initrig

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/pgregent/pgregent/internal/rest"
)

// PrometheusClient returns a function that sends requests with the scheme, CA and credentials of
// docs/prometheus.yml. dir holds the files that the configuration names. The calling package must be three levels deep.
func PrometheusClient(t testing.TB, dir string) func(m *Member, path string) string {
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
	client := &http.Client{Timeout: Timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	return func(m *Member, path string) string {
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
