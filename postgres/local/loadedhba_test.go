//go:build linux

package local

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
)

// TestReadHBAWhileConfigFileHasError checks that ReadHBA does not trust pg_conf_load_time while an error in postgresql.conf stops
// that time from advancing. PostgreSQL loads pg_hba.conf nevertheless.
func TestReadHBAWhileConfigFileHasError(t *testing.T) {
	r := newRig(t, postgrestest.NewestVersion(), nil).primary()
	isKnown := func() bool {
		_, err := r.ReadHBA(t.Context())
		return err == nil
	}
	require.Eventually(t, isKnown, time.Minute, 10*time.Millisecond)
	prepend := func(name, line string) (undo func()) {
		path := r.dir.Join(name)
		text, err := os.ReadFile(path)
		r.must(err)
		r.must(os.WriteFile(path, append([]byte(line+"\n"), text...), 0o600))
		return func() { r.must(os.WriteFile(path, text, 0o600)) }
	}

	correctConfig := prepend("postgresql.conf", "unknown_parameter = 1")
	removeRule := prepend("pg_hba.conf", "host replication all all reject")
	r.sql("SELECT pg_reload_conf()")
	require.Eventually(t, func() bool {
		_, err := r.Identify(t.Context(), r.source())
		return err != nil && strings.Contains(err.Error(), "pg_hba.conf rejects")
	}, time.Minute, 10*time.Millisecond)
	removeRule()
	require.False(t, isKnown(), "the server uses a rule that ReadHBA has never seen")

	correctConfig()
	r.sql("SELECT pg_reload_conf()")
	require.Eventually(t, isKnown, time.Minute, 10*time.Millisecond)
}
