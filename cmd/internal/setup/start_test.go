package setup

import (
	"io"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestStartWhileSystemdDoesNotRespond checks that a failure to reach systemd is not taken for a missing unit. A member that
// runs in the foreground instead would end with the session, and keep its unit from starting until then.
func TestStartWhileSystemdDoesNotRespond(t *testing.T) {
	original := systemdRuntimeDir
	t.Cleanup(func() { systemdRuntimeDir = original })
	systemdRuntimeDir = t.TempDir()
	t.Setenv("SYSTEMD_OFFLINE", "0")
	t.Setenv("SYSTEMCTL_FORCE_BUS", "1")
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+filepath.Join(systemdRuntimeDir, "absent"))

	m := &machine{layout: layout{system: true}}
	m.Out, m.account.name, m.options.Name, m.options.NoStart = io.Discard, defaultUser, "pg2", true
	err := m.start(t.Context(), nil, "")
	require.ErrorContains(t, err, "systemctl")
	require.ErrorContains(t, err, "--foreground")

	m.options.Foreground = true
	require.NoError(t, m.start(t.Context(), nil, ""))
}
