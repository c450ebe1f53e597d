package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// runPgregent runs a command with the configuration of d, requires it to succeed, and returns its output.
func runPgregent(t *testing.T, d *rig.Node, args ...string) string {
	t.Helper()
	out, errOut, err := tool("", rig.ProgramPath("pgregent"), append(args, "-c", d.ConfigFile)...)
	require.NoError(t, err, out+errOut)
	return out
}

// changeMaxConnections changes max_connections and waits until all members have published that they need a restart.
func changeMaxConnections(t *testing.T, c *rig.Cluster, value int) {
	t.Helper()
	patch(t, c.Nodes[0], fmt.Sprintf(`{"postgresql":{"parameters":{"max_connections":%d}}}`, value))
	rig.Eventually(t, 60*time.Second, "all members need a restart", func() bool {
		needing := 0
		for _, m := range c.State().Members {
			if m.PendingRestart {
				needing++
			}
		}
		return needing == len(c.Nodes)
	})
}

// TestRollingRestart raises and lowers max_connections on three members under load behind PgBouncer. No transaction may
// fail. It logs the longest wait next to that of a plain switchover. PROVE=full repeats the measurement.
func TestRollingRestart(t *testing.T) {
	all, address, section := poolers(t, 1)
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, ExtraConfig: section,
		BootstrapDCS: fastConfig + "\n    synchronous_mode: quorum"})
	c.StartAll()
	virtualAddress(t, c, address)
	all[0].Start(address)
	p := connected(t, 10, all...)

	// restart returns the longest transaction.
	restart := func(maxConnections int, order func(leader string, standbys []*rig.Node) []string) time.Duration {
		leader := c.AwaitReady()
		changeMaxConnections(t, c, maxConnections)
		p.round(t)
		out := runPgregent(t, c.Nodes[0], "restart", "--rolling", "--pending", "--force")
		t.Log(out)
		failed, longest := p.round(t)
		require.Empty(t, failed)
		require.Contains(t, out, "(restarted: "+strings.Join(order(leader.Name, c.OtherNodes(leader)), ", ")+")")
		for _, d := range c.Nodes {
			require.Equal(t, fmt.Sprint(maxConnections), show(t, d, "max_connections"), d.Name)
		}
		return longest.Round(time.Millisecond)
	}
	leaderLast := func(leader string, standbys []*rig.Node) []string {
		return []string{standbys[0].Name, standbys[1].Name, leader}
	}
	leaderFirst := func(leader string, standbys []*rig.Node) []string {
		return []string{leader, standbys[0].Name, standbys[1].Name}
	}

	rounds := 1
	if os.Getenv("PROVE") == "full" {
		rounds = 7
	}
	var plain, raising, lowering []time.Duration
	for range rounds {
		c.AwaitReady()
		_, longest := switchovers(t, c, p, 1)
		plain = append(plain, longest[0])

		before := c.AwaitReady()
		raising = append(raising, restart(60, leaderLast))
		after := c.AwaitReady()
		require.NotEqual(t, before.Name, after.Name)

		lowering = append(lowering, restart(50, leaderFirst))
		require.Equal(t, after.Name, c.AwaitReady().Name)
	}
	t.Logf("longest wait: switchover %v, rolling restart %v, with the leader restarted in place %v", plain, raising, lowering)
}

// TestRollingMinorUpgrade replaces the binaries of running members. The first attempt stops at a member whose new
// binaries do not start, and the second one restarts the remaining members.
func TestRollingMinorUpgrade(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: fastConfig + "\n    synchronous_mode: true"})
	// Only one minor release is available, so a script reports another one.
	install := func(d *rig.Node, versionCommand, startCommand string) {
		path := filepath.Join(c.RootDir, d.Name+"-postgres")
		script := fmt.Sprintf("#!/bin/sh\ncase $1 in --version) %s;; -D) %s;; esac\nexec %s/postgres \"$@\"\n",
			versionCommand, startCommand, c.PGBinDir)
		require.NoError(t, os.WriteFile(path+".new", []byte(script), 0o700))
		require.NoError(t, os.Rename(path+".new", path))
	}
	const newer = "echo 'postgres (PostgreSQL) 15.99'; exit"
	for _, d := range c.Nodes {
		install(d, ":", ":")
		d.ReplaceInConfig("  bin_dir:", "  bin_name: {postgres: "+filepath.Join(c.RootDir, d.Name+"-postgres")+"}\n  bin_dir:")
	}
	c.StartAll()
	leader := c.AwaitReady()
	first, second := c.OtherNodes(leader)[0], c.OtherNodes(leader)[1]
	require.NotContains(t, list(t, leader), "is installed")

	install(leader, newer, ":")
	install(first, newer, "exit 1")
	install(second, newer, ":")
	rig.Eventually(t, 60*time.Second, "list shows the new binaries", func() bool {
		return strings.Contains(list(t, leader), "Problem on pg1, pg2, pg3: PostgreSQL 15.99 is installed")
	})
	require.Equal(t, 1, strings.Count(list(t, leader), "15.99 is installed"), "it is mentioned once")
	out, _, _ := tool("", rig.ProgramPath("pgregent"), "check", "-c", leader.ConfigFile)
	require.Contains(t, out, "new_binaries_installed")

	untouched := []int{leader.PostmasterPID(), second.PostmasterPID()}
	_, errOut, err := tool("", rig.ProgramPath("pgregent"), "restart", "--rolling", "--pending", "--force", "-c", leader.ConfigFile)
	require.Error(t, err)
	require.Contains(t, errOut, "--accept restart_would_fail", "the plan finds the server that cannot start")
	rolling := []string{"restart", "--rolling", "--pending", "--accept", "restart_would_fail"}
	require.Equal(t, 3, strings.Count(runPgregent(t, leader, append(rolling, "--dry-run")...), "Would "))
	_, errOut, err = tool("", rig.ProgramPath("pgregent"), append(rolling, "--force", "-c", leader.ConfigFile)...)
	require.Error(t, err)
	require.Contains(t, errOut, first.Name)
	require.Equal(t, untouched, []int{leader.PostmasterPID(), second.PostmasterPID()})
	t.Log(errOut, list(t, leader))
	require.Contains(t, list(t, leader), "Rolling restart failed")
	runPgregent(t, leader, "flush", "rolling-restart")
	require.NotContains(t, list(t, leader), "Rolling restart")

	install(first, ":", ":")
	rig.Eventually(t, 120*time.Second, "the repaired member streams", func() bool {
		m, _ := c.State().Member(first.Name)
		return m.ReplicationState == "streaming" && !m.NewBinaries.Pending()
	})
	repaired := first.PostmasterPID()
	// After a real upgrade, the started server has the installed version. The script achieves that by dropping its pretense,
	// unless it only runs for a dry run in another directory.
	for _, d := range []*rig.Node{leader, second} {
		install(d, newer, `[ "$2" != `+d.DataDir+` ] || sed -i '/^case/d' "$0"`)
	}
	runPgregent(t, leader, "restart", "--rolling", "--pending", "--force", "--no-wait")
	t.Log(list(t, leader))
	rig.Eventually(t, 120*time.Second, "the rolling restart completes without the command", func() bool {
		_, body := second.Get("/rolling-restart")
		return body["state"] == "done"
	})
	require.Equal(t, repaired, first.PostmasterPID())
	require.NotEqual(t, untouched[1], second.PostmasterPID())
	require.NotEqual(t, leader.Name, c.AwaitReady().Name)
}

// TestRollingRestartWithRejectedSetting requires a rolling restart to fail if it could not apply a setting.
func TestRollingRestartWithRejectedSetting(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig})
	c.StartAll()
	leader := c.AwaitReady()
	// No machine has such pages.
	runPgregent(t, leader, "edit-config", "--force", "-p", "huge_pages=on", "-p", "huge_page_size=3MB")
	_, errOut, err := tool("", rig.ProgramPath("pgregent"), "restart", "--rolling", "--pending", "--force", "-c", leader.ConfigFile)
	require.Error(t, err)
	for _, d := range c.Nodes {
		require.Regexp(t, "not applied on [^:]*"+d.Name+"[^:]*: .*huge_page", unwrap(errOut))
	}

	runPgregent(t, leader, "edit-config", "--force", "-p", "huge_pages=null", "-p", "huge_page_size=null")
	runPgregent(t, leader, "restart", "--rolling", "--pending", "--force")
}
