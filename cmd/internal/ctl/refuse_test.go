package ctl_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/cmd/internal/config"
	"github.com/pgregent/pgregent/cmd/internal/ctl"
	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/memory"
)

// TestUnusableSettings checks that every way of editing the configuration, as pgregent or as patronictl, rejects
// invalid values and warns about doubtful ones. The real patronictl writes them all.
func TestUnusableSettings(t *testing.T) {
	const stored = `{"ttl":20,"postgresql":{"parameters":{"max_connections":300}}}`
	dir := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(dir, "missing")) // The editor must also work without a temporary directory.
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o700))
		return path
	}
	own, bad := file("own.yml", "scope: demo\nname: tool\netcd3: {host: nowhere}\n"),
		file("bad.yml", "ttl: 20\npostgresql:\n  parameters:\n  - max_connections: 300\n")
	editor := file("edit.sh", "#!/bin/sh\ncat "+bad+" > \"$1\"\n")
	call := func(patronictlMode bool, now string, args ...string) (value, output string, err error) {
		server := memory.NewServer(dcs.Boottime())
		_, err = server.Open("/service/demo").Commit(t.Context(),
			dcs.Txn{Then: []dcs.Op{dcs.Put("config", []byte(now))}})
		require.NoError(t, err)
		var out, errOut bytes.Buffer
		env := ctl.Env{In: strings.NewReader(""), Out: &out, Err: &errOut,
			Environ: []string{"EDITOR=" + editor, "PATH=" + os.Getenv("PATH"), "PATRONICTL_CONFIG_FILE=" + own},
			AdminConfig: config.AdminConfigFunc(func(context.Context, *config.Config) (dcs.Store, error) {
				return server.Open("/service/demo"), nil
			}),
		}
		root := ctl.Patronictl(env)
		if !patronictlMode {
			root = &cobra.Command{SilenceUsage: true, SilenceErrors: true}
			root.AddCommand(ctl.Commands(env)...)
		}
		root.SetArgs(args)
		root.SetOut(&out)
		root.SetErr(&errOut)
		err = root.ExecuteContext(t.Context())
		snap, rerr := server.Open("/service/demo").Read(t.Context())
		require.NoError(t, rerr)
		it, _ := snap.Item("config")
		return string(it.Value), errOut.String(), err
	}
	const list = "postgresql.parameters is a list, expected a mapping"
	for _, c := range []struct {
		want string
		args []string
	}{
		{list, []string{"edit-config", "--force", "--replace", bad}},
		{list, []string{"edit-config", "--force", "--apply", bad}},
		{list, []string{"edit-config", "--force", "-s", "postgresql.parameters=[a]"}},
		{list, []string{"edit-config", "--force"}}, // in the editor
		{`ttl is "30s", expected a whole number of seconds without a unit: 30`,
			[]string{"edit-config", "--force", "-s", "ttl=30s"}},
		{"postgresql.parameters.work_mem is a list", []string{"edit-config", "--force", "-p", "work_mem=[1]"}},
		{`synchronous_cross_site is "remote", expected any, local_only`,
			[]string{"edit-config", "--force", "-s", "synchronous_mode=on", "-s", "synchronous_cross_site=remote"}},
	} {
		for _, patronictlMode := range []bool{false, true} {
			value, _, err := call(patronictlMode, stored, c.args...)
			require.ErrorContains(t, err, c.want, "%q", c.args)
			require.Equal(t, stored, value)
			if kept := regexp.MustCompile(`kept in (\S+);`).FindStringSubmatch(err.Error()); len(c.args) == 2 {
				b, err := os.ReadFile(kept[1])
				require.NoError(t, err)
				require.Contains(t, string(b), "- max_connections", "the edit is preserved")
				require.NoError(t, os.Remove(kept[1]))
			}
		}
	}
	_, _, err := call(false, stored, "config", "diff", "--replace", bad)
	require.ErrorContains(t, err, list)
	_, output, err := call(false, stored, "edit-config", "--force", "-s", "ttll=30", "-s", "pg_hba=[a]", "-s", "ttl=1")
	require.NoError(t, err)
	for _, w := range []string{"did you mean ttl?",
		"pg_hba is not a known setting and is ignored; move it to the postgresql section", "ttl is 1; using the minimum, 3"} {
		require.Contains(t, output, w)
	}
	value, _, err := call(false, `{"ttl":"30s"}`, "edit-config", "--force", "-s", "pause=true")
	require.NoError(t, err, "what is wrong already hinders nothing")
	require.JSONEq(t, `{"ttl":"30s","pause":true}`, value)
}
