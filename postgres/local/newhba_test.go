//go:build linux

package local

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/local/internal/datadir"
)

// TestDefaultBootstrapHBA checks that by default other members can clone a new cluster and all logins need a
// password. An explicit BootstrapHBA, even an empty one, replaces the default.
func TestDefaultBootstrapHBA(t *testing.T) {
	rules := func(change func(*Config)) (lines []string, checksums bool) {
		r := newRig(t, "15", change)
		r.must(r.Initdb(t.Context(), nil))
		text, err := os.ReadFile(r.dir.Join("pg_hba.conf"))
		r.must(err)
		control, err := datadir.ReadControl(r.cfg.DataDir)
		r.must(err)
		for line := range strings.Lines(string(text)) {
			if words := strings.Fields(line); len(words) > 0 && words[0][0] != '#' {
				lines = append(lines, strings.Join(words, " "))
			}
		}
		return lines, control.DataChecksums
	}
	lines, checksums := rules(func(c *Config) { c.InitdbOptions, c.BootstrapHBA = nil, nil })
	require.Contains(t, lines, "host replication all all scram-sha-256")
	require.NotContains(t, strings.Join(lines, "\n"), "trust")
	require.True(t, checksums, "for pg_rewind")
	lines, _ = rules(func(c *Config) { c.InitdbOptions, c.BootstrapHBA = nil, []string{} })
	require.NotContains(t, strings.Join(lines, "\n"), "all all all")
}
