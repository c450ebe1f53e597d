package verdict

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// requireProgram returns the path that an environment variable gives for a program.
func requireProgram(t testing.TB, variable string) string {
	if os.Getenv(variable) == "" {
		pgtest.SkipOrFail(t, "a program is not installed: run make deps or set "+variable)
	}
	return os.Getenv(variable)
}

// monitorURL returns the URL of a member's REST API. It needs no name server.
func monitorURL(m *initrig.Member, path string) string {
	host := m.Host
	if m.Namespace != nil {
		host = m.Namespace.Address(1)
	}
	return "https://" + net.JoinHostPort(host, strconv.Itoa(m.APIPort)) + path
}

// monitorAuthorization returns the header with which the user monitor logs in.
func monitorAuthorization(m *initrig.Member) string {
	password, err := os.ReadFile(m.PKIFile("monitor.password"))
	require.NoError(m.Cluster.T, err)
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("monitor:"+strings.TrimSpace(string(password))))
}

// browser is a tab of Chromium.
type browser struct{ ctx context.Context }

func startBrowser(t *testing.T) browser {
	ctx, cancel := chromedp.NewExecAllocator(t.Context(), append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath(requireProgram(t, "PGREGENT_CHROMIUM")), chromedp.DisableGPU, chromedp.NoSandbox,
		chromedp.IgnoreCertErrors, // Each cluster has a CA of its own.
		chromedp.WSURLReadTimeout(initrig.Timeout))...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	_, err := chromedp.Run(ctx, chromedp.EmulateViewport(1200, 1012))
	require.NoError(t, err)
	return browser{ctx}
}

// open loads a member's status page.
func (p browser) open(m *initrig.Member) error {
	ctx, cancel := context.WithTimeout(p.ctx, recoveryTimeout)
	defer cancel()
	headers := network.SetExtraHTTPHeadersParams{Headers: network.Headers{"Authorization": monitorAuthorization(m)}}
	if _, err := chromedp.Call(ctx, network.SetExtraHTTPHeaders, headers); err != nil {
		return err
	}
	if _, err := chromedp.Run(ctx, chromedp.Navigate(monitorURL(m, "/ui"))); err != nil {
		return err
	}
	return p.await(`!$('content').hidden`)
}

// await waits until an expression is true.
func (p browser) await(expression string) error {
	_, err := chromedp.Run(p.ctx, chromedp.Poll[bool](expression, chromedp.WithPollingTimeout(recoveryTimeout)))
	return err
}

// verdict returns the first word of the heading of a member's status page, and the problems below it.
func (p browser) verdict(m *initrig.Member) (verdict, problems string, err error) {
	if err := p.open(m); err != nil {
		return "", "", err
	}
	// The page must be closed, because the member evaluates the cluster more often while somebody looks at it.
	defer func() { _, _ = chromedp.Run(p.ctx, chromedp.Navigate("about:blank")) }()
	text, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](`$('verdict').innerText + '\n' + $('problems').innerText`))
	if err != nil {
		return "", "", err
	}
	return strings.Fields(text)[0], text, nil
}

// compareAlerts returns an error unless the gravest alert has the verdict's severity once the members' current metrics have lasted
// for longer than any rule waits.
func (b *testbed) compareAlerts(verdict string) error {
	rules, err := filepath.Abs("../../../docs/alerts.yml")
	require.NoError(b.t, err)
	var test strings.Builder
	fmt.Fprintf(&test, "rule_files: [%s]\nevaluation_interval: 4m\ntests:\n  - interval: 4m\n    input_series:\n", rules)
	for _, m := range b.Members {
		if !m.Running() || m.Witness {
			continue
		}
		metrics, err := scrape(m)
		if err != nil {
			return err
		}
		for line := range strings.Lines(metrics) {
			if i := strings.LastIndex(line, " "); i > 0 && line[0] != '#' {
				fmt.Fprintf(&test, "      - {series: %q, values: %sx9}\n", line[:i], strings.TrimSpace(line[i:]))
			}
		}
	}
	expected := map[string]string{"OK": "", "CRITICAL": `{labels: '{severity="critical"}', value: 1}`}
	samples, isListed := expected[verdict]
	if !isListed {
		samples = `{labels: '{severity="warning"}', value: 1}`
	}
	const gravest = `group by (severity) (ALERTS{alertstate="firing", severity="critical"} or on () ALERTS{alertstate="firing"})`
	fmt.Fprintf(&test, "    promql_expr_test:\n      - {eval_time: 36m, expr: %q, exp_samples: [%s]}\n", gravest, samples)
	file := filepath.Join(b.RootDir, "alerts_test.yml")
	require.NoError(b.t, os.WriteFile(file, []byte(test.String()), 0o600))
	if out, err := exec.Command(requireProgram(&b.t, "PGREGENT_PROMTOOL"), "test", "rules", file).CombinedOutput(); err != nil {
		return fmt.Errorf("status says %s, but the alerts do not: %s", verdict, out)
	}
	return nil
}

func scrape(m *initrig.Member) (string, error) {
	roots, err := rest.LoadCertPool("ca_file", m.PKIFile("ca.crt"))
	require.NoError(m.Cluster.T, err)
	client := &http.Client{Timeout: commitTimeout,
		Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: m.Host}}}
	request, err := http.NewRequest(http.MethodGet, monitorURL(m, "/metrics"), nil)
	require.NoError(m.Cluster.T, err)
	request.Header.Set("Authorization", monitorAuthorization(m))
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
