package ctl

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
)

func TestRepositoryFlags(t *testing.T) {
	environ := []string{"AWS_ACCESS_KEY_ID=env-id", "AWS_SECRET_ACCESS_KEY=env-secret", "AWS_SESSION_TOKEN=env-token", "AWS_REGION=eu-west-1"}
	options := func(url string, args ...string) (map[string]string, error) {
		var flags RepositoryFlags
		set := pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.Add(set)
		require.NoError(t, set.Parse(args))
		at, err := flags.Location(url, environ)
		return at.Options, err
	}
	file := filepath.Join(t.TempDir(), "options")
	require.NoError(t, os.WriteFile(file, []byte("# rotated in May\ns3-key = id\ns3-key-secret=a=b\n"), 0o600))

	got, err := options("s3://bucket", "--options-file", file)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"s3-key": "id", "s3-key-secret": "a=b", "s3-region": "eu-west-1"}, got)
	got, err = options("s3://bucket", "--option", "s3-region=us-east-2")
	require.NoError(t, err)
	require.Equal(t, map[string]string{"s3-key": "env-id", "s3-key-secret": "env-secret", "s3-token": "env-token", "s3-region": "us-east-2"}, got)
	got, err = options("/mnt/backups")
	require.NoError(t, err)
	require.Empty(t, got)

	_, err = options("s3://bucket", "--option", "s3-key-secret=hunter2")
	require.ErrorContains(t, err, "--options-file")
	require.NotContains(t, err.Error(), "hunter2")
	_, err = options("gcs://bucket", "--option", "gcs-key-type=token", "--option", "gcs-key=hunter2")
	require.ErrorContains(t, err, "--options-file")
	_, err = options("gcs://bucket", "--option", "gcs-key=/etc/key.json")
	require.NoError(t, err)
	_, err = options("backups")
	require.ErrorContains(t, err, "absolute path")
}

func TestPolicyFlags(t *testing.T) {
	var flags PolicyFlags
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.Add(set, "")
	require.NoError(t, set.Parse([]string{"--retention", "30", "--interval", "6h", "--test-query", "", "--from-standby=false"}))
	change, err := flags.Change()
	require.NoError(t, err)
	before := backup.Policy{FullInterval: 2 * day, TestQuery: backup.Query{SQL: "SELECT true"}, FromStandby: true}
	require.Equal(t, backup.Policy{Retention: 30 * day, Interval: 6 * time.Hour, FullInterval: 2 * day}, change.Apply(before))
	require.Error(t, set.Set("retention", "0"))
}
