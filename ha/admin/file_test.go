package admin_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/internal/testing/testserver/certs"
)

const memberFile = `
scope: demo
name: pg1
restapi:
  listen: 0.0.0.0:8008
  connect_address: db1:8008
  authentication: {username: api, password: from-restapi}
etcd3: {host: etcd1}
`

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "patroni.yml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func loadConfig(t *testing.T, text string, o admin.LoadOptions) admin.Config {
	t.Helper()
	o.Environ = append([]string{}, o.Environ...)
	c, err := admin.LoadConfig(writeFile(t, text), o)
	require.NoError(t, err)
	return c
}

func TestLoadConfigOfMember(t *testing.T) {
	c := loadConfig(t, memberFile, admin.LoadOptions{})
	require.Equal(t, "demo", c.Cluster)
	require.Equal(t, []string{"http://db1:8008/patroni"}, c.Members)
	require.Equal(t, "api", c.Username)
	require.Equal(t, "from-restapi", c.Password)
	require.Nil(t, c.OpenDCS)
	require.False(t, c.RequireTLS)

	ctl := fmt.Sprintf("ctl: {authentication: {username: tool, password_file: '%s'}}", writeFile(t, "from-file\n"))
	c = loadConfig(t, memberFile+ctl, admin.LoadOptions{Environ: []string{"PATRONI_RESTAPI_CERTFILE=member.crt"}})
	require.Equal(t, []string{"https://db1:8008/patroni"}, c.Members)
	require.Equal(t, "tool", c.Username)
	require.Equal(t, "from-file", c.Password)
	require.True(t, c.RequireTLS)
}

func TestLoadConfigPrecedenceOfClusterNames(t *testing.T) {
	t.Setenv("PATRONI_SCOPE", "process")
	for want, o := range map[string]admin.LoadOptions{
		"process": {},
		"demo":    {Environ: []string{}},
		"given":   {Environ: []string{"PATRONI_SCOPE=given"}},
		"named":   {Cluster: "named"},
	} {
		c, err := admin.LoadConfig(writeFile(t, memberFile), o)
		require.NoError(t, err)
		require.Equal(t, want, c.Cluster)
	}
}

func TestLoadConfigVerifiesOnlyWithCA(t *testing.T) {
	ca := certs.New(t).File("ca.crt")
	verifies := func(text string, o admin.LoadOptions) bool { return !loadConfig(t, text, o).TLS.InsecureSkipVerify }
	withCA := fmt.Sprintf("%sctl:\n  cacert: '%s'\n", memberFile, ca)
	require.False(t, verifies(memberFile, admin.LoadOptions{}))
	require.True(t, verifies(memberFile, admin.LoadOptions{Environ: []string{"PATRONI_RESTAPI_CAFILE=" + ca}}))
	require.True(t, verifies(withCA, admin.LoadOptions{}))
	require.False(t, verifies(withCA, admin.LoadOptions{Insecure: true}))
	require.False(t, verifies(withCA+"  insecure: yes", admin.LoadOptions{}))
}

func TestLoadConfigSelectsBackend(t *testing.T) {
	var opened string
	var backends []admin.Backend
	for _, section := range []string{"etcd3", "consul", "custom"} {
		open := func(_ context.Context, c admin.BackendConfig) (dcs.Store, error) {
			opened = fmt.Sprint(section, " ", c.Prefix, " ", c.Settings[section])
			return memory.NewServer(dcs.ProcessClock()).Open(c.Prefix), nil
		}
		backends = append(backends, admin.Backend{Section: section, Open: open})
	}
	for _, c := range []struct{ text, url, want string }{
		{memberFile, "", "etcd3 /service/demo map[host:etcd1]"},
		{memberFile, "consul://agent/db", "consul /db/demo map[host:agent:8500]"},
		{"scope: demo\ncustom: {port: 1}", "", "custom /service/demo map[port:1]"},
	} {
		client, err := admin.New(loadConfig(t, c.text, admin.LoadOptions{Backends: backends, DCSURL: c.url}))
		require.NoError(t, err)
		_, err = client.Status(t.Context())
		require.NoError(t, errors.Join(err, client.Close()))
		require.Equal(t, c.want, opened)
	}
}

func TestLoadConfigErrors(t *testing.T) {
	for text, want := range map[string]string{
		"scope: demo":                       "no DCS is configured",
		"scope: demo\netcd3: {host: etcd1}": "no backend for its etcd3 section",
		"scope: demo\netcd: {host: etcd1}":  "API v2",
		"etcd3: {host: etcd1}":              "scope is missing",
		memberFile + "consul: {host: a}":    "more than one DCS",
		memberFile + "ctl: {insecure: []}":  "ctl.insecure",
		memberFile + "ctl: {cacert: none}":  "ctl.cacert",
	} {
		_, err := admin.LoadConfig(writeFile(t, text), admin.LoadOptions{Environ: []string{}})
		require.ErrorIs(t, err, admin.ErrInvalid)
		require.ErrorContains(t, err, want)
	}
}
