package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestOptions checks that options of PostgreSQL programs are interpreted as in Patroni, and that a disallowed option
// does not keep the agent from starting.
func TestOptions(t *testing.T) {
	text := strings.Replace(full, "  - locale: C\n", "  - locale: '\"C.UTF-8\"'\n  - no-sync\n  - wal-segsize:\n", 1)
	c, warnings, err := load(t, strings.Replace(text, "  use_pg_rewind: on\n", `  use_pg_rewind: on
  basebackup: {max-rate: 100M, label: "'a copy'", checkpoint: , compress: gzip, username: somebody}
  rewind: [debug, {dry-run: true}]
`, 1))
	require.NoError(t, err)
	require.Equal(t, []string{"encoding=UTF8", "data-checksums", "locale=C.UTF-8"}, c.PostgreSQL.InitdbOptions)
	require.Equal(t, []string{"label=a copy", "max-rate=100M"}, c.PostgreSQL.BasebackupOptions)
	require.Equal(t, []string{"debug"}, c.PostgreSQL.RewindOptions)
	ignored := strings.Join(warnings, "\n")
	for _, option := range []string{`bootstrap.initdb: an option is ignored: "no-sync"`,
		`postgresql.basebackup: an option is ignored: compress="gzip"`,
		`postgresql.basebackup: an option is ignored: "username"`,
		`postgresql.rewind: an option is ignored: "dry-run"`} {
		require.Contains(t, ignored, option)
	}
}
