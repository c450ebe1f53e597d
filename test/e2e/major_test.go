package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestMajorVersionsDoNotMix checks that a member with an older or newer major version than the leader's does not join.
// Nothing is cloned, the leader is unaffected, and "list" shows the reason until the version is corrected.
func TestMajorVersionsDoNotMix(t *testing.T) {
	for _, pair := range [][2]string{{"18", "19"}, {"19", "18"}} {
		t.Run(pair[1]+" joins "+pair[0], func(t *testing.T) {
			c := rig.New(t, rig.Options{PGVersion: pair[0], Nodes: 2, BootstrapDCS: fastConfig})
			leader, other := c.Nodes[0], c.Nodes[1]
			right, wrong := "bin_dir: "+c.PGBinDir, "bin_dir: "+postgrestest.BinDir(t, pair[1])
			other.ReplaceInConfig(right, wrong)
			leader.Start()
			rig.Eventually(t, 60*time.Second, "the first member is the leader", leader.IsPrimary)
			server := leader.PostmasterPID()
			other.Start()
			want := fmt.Sprintf("pg1 runs PostgreSQL %s, but this member's binaries are version %s", pair[0],
				pair[1])
			rig.Eventually(t, 20*time.Second, "list reports why the member does not join", func() bool {
				return strings.Contains(list(t, leader), want)
			})
			require.NoDirExists(t, other.DataDir)
			require.True(t, leader.IsPrimary())
			require.Equal(t, server, leader.PostmasterPID())

			other.Stop()
			other.ReplaceInConfig(wrong, right)
			other.Start()
			c.AwaitHealthy(60 * time.Second)
			rig.Eventually(t, 20*time.Second, "all problems clear", func() bool {
				return !strings.Contains(list(t, leader), "this member's binaries")
			})
		})
	}
}

// list returns the output of "pgregent list".
func list(t *testing.T, d *rig.Node) string {
	t.Helper()
	out, errOut, err := tool("", rig.ProgramPath("pgregent"), "-c", d.ConfigFile, "list")
	require.NoError(t, err, errOut)
	return out + errOut
}
