package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/postgrestest"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// site is one of two clusters, each in its own network namespace.
type site struct {
	*rig.Cluster
	netns *rig.Namespace
}

// file returns the configuration file for CLI commands.
func (s site) file() string { return s.Nodes[0].ConfigFile }

// follows returns the standby_cluster.host value for following this site.
func (s site) follows() string { return s.Nodes[0].Host + "," + s.Nodes[1].Host }

// standbyLeader returns the site's standby leader, or nil if there is none or another node is not streaming.
func (s site) standbyLeader() *rig.Node {
	var leader *rig.Node
	streams := 0
	for _, d := range s.Nodes {
		_, body := d.Get("/patroni")
		switch {
		case body["replication_state"] != "streaming":
		case body["role"] == "standby_leader":
			leader = d
		default:
			streams++
		}
	}
	if streams != len(s.Nodes)-1 {
		return nil
	}
	return leader
}

func (s site) awaitStandby(within time.Duration) {
	s.T.Helper()
	took := rig.Eventually(s.T, within, s.Scope+" follows the other site", func() bool {
		return s.standbyLeader() != nil
	})
	s.T.Logf("%s follows the other site after %v", s.Scope, took)
}

// versions stats the PG_VERSION of each node's template1, which a clone replaces but a rewind does not.
func (s site) versions() (all []os.FileInfo) {
	for _, d := range s.Nodes {
		info, err := os.Stat(filepath.Join(d.DataDir, "base", "1", "PG_VERSION"))
		require.NoError(s.T, err)
		all = append(all, info)
	}
	return all
}

// twoSites starts a primary cluster and a standby cluster with a round-trip time of 40 ms. Clients and the operator are
// in the east.
func twoSites(t *testing.T, pg string) (east, west site) {
	const here, eastern, western = 0, 1, 2
	network := rig.NewNet(t, 3, func(a, b int) time.Duration {
		if a == western || b == western {
			return 20 * time.Millisecond
		}
		return 0
	})
	begin := func(scope string, place int, dcs string) site {
		at := network.Namespace(place)
		return site{rig.New(t, rig.Options{PGVersion: pg, Nodes: 2, Scope: scope, BootstrapDCS: fastConfig + dcs,
			Namespace: at}), at}
	}
	east = begin("east", eastern, "")
	east.StartAll()
	west = begin("west", western, "\n    standby_cluster: {host: '"+east.follows()+"', port: 5432}")
	for _, d := range west.Nodes {
		d.Start()
	}
	west.awaitStandby(60 * time.Second)
	return east, west
}

// operator runs a pgregent command and returns its output.
func operator(t *testing.T, args ...string) string {
	t.Helper()
	out, errOut, err := tool("", rig.ProgramPath("pgregent"), args...)
	require.NoError(t, err, "%v\n%s%s", args, out, errOut)
	return out
}

// clients are several writers that follow the primary across the sites.
type clients []*rig.Writer

func (c clients) outage(since time.Time) (worst time.Duration) {
	for _, w := range c {
		worst = max(worst, w.AwaitLongestOutage(since, 60*time.Second))
	}
	return worst
}

func (c clients) lost() (lost, acked int) {
	for _, w := range c {
		lost, acked = lost+w.LostWrites(), acked+w.AckedCount()
	}
	return lost, acked
}

// TestPrivilegedTwoSites runs the two-site runbook of docs/tasks/two-sites.md verbatim. With PROVE=full the roles are swapped
// 20 times, one site is unreachable for three minutes before the operator acts, and one site loses its machines.
func TestPrivilegedTwoSites(t *testing.T) {
	east, west := twoSites(t, postgrestest.NewestVersion())
	var all clients
	for range 4 {
		all = append(all, east.StartWriterOn(append(slices.Clone(east.Nodes), west.Nodes...)))
	}
	full, swaps, outage := os.Getenv("PROVE") == "full", 1, time.Second
	if full {
		swaps, outage = 20, 3*time.Minute
	}
	from, to := east, west
	var outages []time.Duration
	for range swaps {
		outages = append(outages, swap(t, all, from, to, func() {
			operator(t, "demote-cluster", "-c", from.file(), "--promote", to.file(), "--force")
		}))
		from, to = to, from
	}
	slices.Sort(outages)
	t.Logf("%d site switchovers with one command: write outage %v, maximum %v", swaps, outages[swaps/2], outages[swaps-1])
	swap(t, all, from, to, func() { // the procedure for when no machine reaches both sites
		operator(t, "demote-cluster", "-c", from.file(), "--host", to.follows(), "--port", "5432", "--force")
		operator(t, "promote-cluster", "-c", to.file(), "--force")
	})
	cutSite(t, all, to, from, outage)
	if full {
		loseSite(t, all, from, to)
	}
}

// swap swaps the sites' roles, checks that no write is lost, and returns the write outage.
func swap(t *testing.T, all clients, from, to site, do func()) time.Duration {
	t.Helper()
	began := time.Now()
	do()
	outage := all.outage(began)
	lost, acked := all.lost()
	t.Logf("%s to %s: write outage %v, %d of %d writes lost", from.Scope, to.Scope, outage, lost, acked)
	require.Zero(t, lost, "acknowledged writes lost in a planned site switchover")
	to.AwaitHealthy(30 * time.Second)
	from.awaitStandby(30 * time.Second)
	return outage
}

// takeOver promotes the surviving site.
func takeOver(t *testing.T, all clients, left site) {
	t.Helper()
	began := time.Now()
	require.Contains(t, operator(t, "promote-cluster", "-c", left.file(), "--force"), "a promotion ")
	took := time.Since(began)
	outage := all.outage(began)
	lost, acked := all.lost()
	t.Logf("promoted in %v, write outage %v, %d of %d writes lost", took, outage, lost, acked)
	left.AwaitHealthy(30 * time.Second)
}

// follow configures a site's DCS to follow the other site. The site's agents need not be running.
func (s site) follow(t *testing.T, other site) {
	t.Helper()
	operator(t, "edit-config", "-c", s.file(), "-s", "standby_cluster.host="+other.follows(), "-s",
		"standby_cluster.port=5432", "--force")
}

func (s site) notCopied(before []os.FileInfo) {
	s.T.Helper()
	for i, now := range s.versions() {
		require.True(s.T, os.SameFile(before[i], now), "%s was reinitialized", s.Nodes[i].Name)
	}
}

// cutSite partitions the primary site and promotes the other. When the partition heals, the old site still accepts
// writes, and the promoted site must report this.
func cutSite(t *testing.T, all clients, cut, left site, outage time.Duration) {
	data := cut.versions()
	cut.netns.SetDisconnected(true)
	rig.Sleep(t.Context(), outage) // the duration of the fault
	takeOver(t, all, left)
	cut.netns.SetDisconnected(false)
	rig.Eventually(t, 40*time.Second, "list reports the second primary", func() bool {
		return strings.Contains(operator(t, "list", "-c", left.file()), "also accepts writes")
	})
	conn, err := pgx.Connect(t.Context(), cut.DSN())
	require.NoError(t, err)
	_, err = conn.Exec(t.Context(), "create table only_here()")
	require.NoError(t, err)
	require.NoError(t, conn.Close(t.Context()))
	cut.follow(t, left)
	cut.awaitStandby(60 * time.Second)
	cut.notCopied(data)
	for _, d := range cut.Nodes {
		log, err := os.ReadFile(d.LogPath())
		require.NoError(t, err)
		require.Contains(t, string(log), "pg_rewind completed source=remote/primary", d.Name)
	}
}

// loseSite kills all machines of the primary site, including its DCS.
func loseSite(t *testing.T, all clients, lost, left site) {
	data := lost.versions()
	for _, d := range lost.Nodes {
		d.KillMachine()
	}
	lost.Store.Kill(0)
	takeOver(t, all, left)
	lost.Store.Restart(0)
	lost.follow(t, left)
	for _, d := range lost.Nodes {
		d.Start()
	}
	lost.awaitStandby(60 * time.Second)
	lost.notCopied(data)
}
