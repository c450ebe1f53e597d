//go:build linux

package kubernetes

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// proxyOverrides makes the Pod of kubectl run conform to the restricted Pod Security Standard.
const proxyOverrides = `{"spec": {"securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
	"containers": [{"name": "proxy", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}}`

func TestGuide(t *testing.T) {
	shared := newCluster(t)

	t.Run("restore a table", func(t *testing.T) {
		c := cluster{t, shared.namespace}
		inShop := func(statement string) string {
			return c.kubectl("exec", c.leader().name, "--", "psql", "-XAtq", "-d", "shop", "-c", statement)
		}
		c.sql("CREATE DATABASE shop")
		inShop("CREATE TABLE orders AS SELECT generate_series(1, 100) AS id")
		inShop("DROP TABLE orders")
		page, err := os.ReadFile(root + "docs/kubernetes.md")
		require.NoError(t, err)
		for _, step := range regexp.MustCompile(`(?m)^    kubectl (.*orders\.sql)$`).FindAllStringSubmatch(string(page), -1) {
			c.kubectl(strings.Fields(step[1])...)
		}
		require.Equal(t, "100", inShop("SELECT count(*) FROM orders"))
	})

	t.Run("proxy after all addresses have changed", func(t *testing.T) {
		c := cluster{t, shared.namespace}
		c.createApplication()
		token := c.pgregent("token", "create", "--proxy")
		former := c.leader().ip
		c.kubectl("delete", "pods", "-l", "cluster-name=demo")
		c.awaitHealthy()
		require.NotContains(t, strings.Fields(c.kubectl("get", "pods", "-o", "jsonpath={..podIP}")), former)

		c.kubectl("run", "proxy", "--image=pgregent", "--image-pull-policy=Never", "--override-type=strategic", "--overrides", proxyOverrides,
			"--env=PGREGENT_PROXY_TOKEN="+token, "--", "proxy", "--listen", "0.0.0.0:5432")
		c.kubectl("wait", "--for=condition=Ready", "pod/proxy")
		w := c.startWriter("cp", c.kubectl("get", "pod", "proxy", "-o", "jsonpath={.status.podIP}"))
		defer w.stop()
		c.awaitCommit(w, "a client commits through the proxy", func(commit) bool { return true })
	})
}
