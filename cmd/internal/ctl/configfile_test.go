package ctl_test

import (
	"bytes"
	"context"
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
)

// TestDefaultConfigFile checks that a command defaults to the file of the machine's only member, but only if no other
// configuration is given.
func TestDefaultConfigFile(t *testing.T) {
	dir, home := t.TempDir(), t.TempDir()
	write := func(path, scope string) {
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte("scope: "+scope+"\netcd3: {host: nowhere}\n"), 0o600))
	}
	wg := errors.New("asked")
	scope := func(environ []string, args ...string) string {
		var out bytes.Buffer
		var found string
		root := &cobra.Command{SilenceUsage: true, SilenceErrors: true}
		root.AddCommand(ctl.Commands(ctl.Env{In: strings.NewReader(""), Out: &out, Err: &out,
			MemberConfigGlob: dir + "/*.yml",
			Environ:          append(environ, "HOME="+home),
			AdminConfig: config.AdminConfigFunc(func(_ context.Context, c *config.Config) (dcs.Store, error) {
				found = c.Scope
				return nil, wg
			}),
		})...)
		root.SetArgs(append([]string{"show-config"}, args...))
		if err := root.ExecuteContext(t.Context()); !errors.Is(err, wg) {
			return err.Error()
		}
		return found
	}
	write(dir+"/example.yml", "example")
	require.Contains(t, scope(nil), "no cluster found: set PGREGENT_API_TOKEN")
	write(dir+"/pg1.yml", "member")
	require.Equal(t, "member", scope(nil))
	require.Equal(t, "other", scope(nil, "other"), "the store of that file")
	require.Equal(t, "from-env", scope([]string{"PATRONI_SCOPE=from-env", "PATRONI_ETCD3_HOST=elsewhere"}))
	require.Equal(t, "argument", scope([]string{"PATRONI_SCOPE=from-env"}, "argument"))
	require.Equal(t, "example", scope(nil, "-c", dir+"/example.yml"))
	require.Equal(t, "example", scope([]string{"PATRONICTL_CONFIG_FILE=" + dir + "/example.yml"}))
	require.Contains(t, scope(nil, "-c", dir+"/none.yml"), "not existing")
	write(home+"/.config/patroni/patronictl.yaml", "own")
	require.Equal(t, "own", scope(nil))
	require.NoError(t, os.RemoveAll(home+"/.config"))
	write(dir+"/pg2.yml", "member")
	require.Contains(t, scope(nil), dir+"/pg1.yml, "+dir+"/pg2.yml", "which of two?")
}
