package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const minimalFile = `
scope: demo
name: pg1
restapi: {listen: "127.0.0.1:8008"}
etcd3: {host: "127.0.0.1:2379"}
postgresql:
  listen: 127.0.0.1:5432
  data_dir: /srv/pg
`

func TestIgnoredSettingsAreNamed(t *testing.T) {
	_, baseline, err := load(t, minimalFile)
	require.NoError(t, err)
	for lines, setting := range map[string]string{
		"  use_slots: false":                                                  "postgresql.use_slots",
		"  pg_ctl_timeout: 5":                                                 "postgresql.pg_ctl_timeout",
		"  parameters: {max_connections: 500}":                                "max_connections",
		"  parameters_replica: {wal_level: logical}":                          "wal_level",
		"  parameters: {restart_after_crash: on}":                             "restart_after_crash",
		"  parameters: {listen_addresses: '*'}":                               "listen_addresses",
		"  recovery_conf: {primary_conninfo: host=x}":                         "primary_conninfo",
		"  database: 1.10":                                                    "postgresql.database",
		"  authentication: {superuser: {username: postgres, password: 0123}}": "superuser.password",
		"  parameters: {search_path: }":                                       "search_path",
		"  parameters: {wal_keep_segments: 4GB}":                              "wal_keep_segments",
		"  bin_name: {postgres: on}":                                          "bin_name.postgres",
		"ctl:\n  keyfile_password: #secret":                                   "ctl.keyfile_password",
		"log: {level: VERBOSE}":                                               "log.level",
		"log: {type: JSON}":                                                   "log.type",
		"log: {file_size: many}":                                              "log.file_size",
		"tags: {nofailover: 'no'}":                                            "tags.nofailover",
		"bootstrap: {post_bootstrap: a, post_init: b}":                        "bootstrap.post_init",
		"bootstrap: {users: {admin: {}}}":                                     "bootstrap.users",
		"ctl: {authentication: {password: x}}":                                "ctl.authentication.password",
	} {
		_, warnings, err := load(t, minimalFile+lines)
		require.NoError(t, err, lines)
		require.Len(t, warnings, len(baseline)+1, lines)
		require.Contains(t, strings.Join(warnings, "\n"), setting, lines)
	}
}

func TestConsulConsistencyIsIgnored(t *testing.T) {
	_, warnings, err := load(t, strings.Replace(minimalFile, "etcd3: {", "consul: {consistency: stale, ", 1))
	require.NoError(t, err)
	require.Contains(t, strings.Join(warnings, "\n"), "consul.consistency")
}

func TestListAsParameterIsRejected(t *testing.T) {
	_, _, err := load(t, minimalFile+"  parameters: {shared_preload_libraries: [a, b]}")
	require.ErrorContains(t, err, "shared_preload_libraries")
}

func TestRewindCanBeDisabledLocally(t *testing.T) {
	for lines, want := range map[string]bool{"": false, "  use_pg_rewind: true": false, "  use_pg_rewind: false": true} {
		c, _, err := load(t, minimalFile+lines)
		require.NoError(t, err)
		require.Equal(t, want, c.LocalSettings.NoRewind, lines)
	}
}

func TestAwkwardSiteNames(t *testing.T) {
	_, baseline, err := load(t, minimalFile)
	require.NoError(t, err)
	for site, want := range map[string]int{"dcs": 1, "a,b": 1, "east ": 1, "east": 0, "us east": 0} {
		_, warnings, err := load(t, minimalFile+"site: '"+site+"'")
		require.NoError(t, err, site)
		require.Len(t, warnings, len(baseline)+want, site)
	}
}

func TestPasswordThatIsYAMLSyntaxIsRefused(t *testing.T) {
	for _, indicator := range []string{"!", "!!", "&", "*"} {
		_, _, err := load(t, minimalFile+"  authentication: {superuser: {username: postgres, password: "+indicator+"canary }}")
		require.ErrorContains(t, err, "line 9", indicator)
		require.NotContains(t, err.Error(), "canary")
	}
}
