package daemon

import (
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/fence"
)

// The release command gets the PATRONI_* variables and the daemon's working directory.
func TestWithRelease(t *testing.T) {
	d := &daemon{configPath: "pg1.yml", log: slog.New(slog.DiscardHandler),
		environ: []string{"PATRONI_NAME=pg1", "NOTIFY_SOCKET=/run/x", "PATRONI_SUPERUSER_PASSWORD=secret"}}
	here, err := os.Getwd()
	require.NoError(t, err)
	o := d.withLeaseReleaseCommand(fence.Options{AwaitAgent: time.Second})
	require.Equal(t, time.Second, o.AwaitAgent)
	require.Equal(t, []string{"release", "pg1.yml"}, o.Release.Args[1:])
	require.Equal(t, []string{"PATRONI_NAME=pg1", "PATRONI_SUPERUSER_PASSWORD=secret"}, o.Release.Env)
	require.Equal(t, here, o.Release.Dir)
	require.Len(t, d.environ, 3, "it is the daemon's own")

	require.ErrorContains(t, Options{}.runLeaseRelease(t.Context(), "pg1.yml", nil, nil, nil), "is an internal command")
}
