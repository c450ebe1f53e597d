package ctl_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/ctl"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
)

// runWithoutCluster runs a command while neither the DCS nor a member is reachable.
func runWithoutCluster(t *testing.T, args ...string) (string, error) {
	var out bytes.Buffer
	env := ctl.Env{
		In: strings.NewReader(""), Out: &out, Err: &out,
		Environ:     []string{"PATRONI_SCOPE=demo", "PATRONI_ETCD3_HOST=nowhere"},
		AdminConfig: config.AdminConfigFunc(func(context.Context, *config.Config) (dcs.Store, error) { return nil, errors.New("no route") }),
	}
	root := &cobra.Command{SilenceUsage: true, SilenceErrors: true}
	root.AddCommand(ctl.Commands(env)...)
	root.SetArgs(args)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

// A monitoring system must not mistake a failure of the check for a verdict on the cluster.
func TestCheckFailureIsUnknown(t *testing.T) {
	for args, want := range map[string]string{
		"":                    "dcs_unreachable",
		"--no-such-option":    "--no-such-option",
		"--max-lag lots":      "--max-lag",
		"--format xml":        "--format",
		"--timeout 0":         "--timeout",
		"--min-free-disk 101": "--min-free-disk",
		"one two":             "one cluster name",
		"-c missing.yml":      "missing.yml",
	} {
		out, err := runWithoutCluster(t, strings.Fields("check "+args)...)
		require.Equal(t, ctl.ExitStatus(3), err, args)
		first, _, _ := strings.Cut(out, "\n")
		require.Regexp(t, "^UNKNOWN: ", first)
		require.Contains(t, first, want)
	}

	out, _ := runWithoutCluster(t, "check", "--format", "json")
	var result health.CheckResult
	require.NoError(t, json.Unmarshal([]byte(out), &result))
	require.Equal(t, health.SeverityUnknown, result.Verdict)
}

// A bundle is most needed when nothing works. It is private, and never replaces a file.
func TestReportWithoutCluster(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	out, err := runWithoutCluster(t, "report", "--output", file)
	require.NoError(t, err)
	require.Contains(t, out, "no route")
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode())

	_, err = runWithoutCluster(t, "report", "--output", file)
	require.ErrorIs(t, err, os.ErrExist)
	require.FileExists(t, file)
}
