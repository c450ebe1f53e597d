package e2e

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// The places of the network: the clients, who reach all sites without delay, then five members, then three etcd servers.
var (
	siteNames    = []string{"east", "west", "north"}
	siteOfPlace  = []string{"", "east", "east", "west", "west", "north", "east", "west", "north"}
	siteDistance = map[[2]string]time.Duration{ // round-trip times
		{"east", "west"}: 10 * time.Millisecond, {"east", "north"}: 25 * time.Millisecond, {"west", "north"}: 40 * time.Millisecond}
)

const firstMemberPlace, firstEtcdPlace = 1, 6

// threeSites is one cluster that spans three sites, each of which also has an etcd server.
type threeSites struct {
	*rig.Cluster
	network *rig.Net
}

func newThreeSites(t *testing.T, network *rig.Net, settings string) threeSites {
	etcd := etcdserver.StartWith(t, etcdserver.Options{Members: len(siteNames),
		Args: []string{"--heartbeat-interval=50", "--election-timeout=500"},
		Place: func(i int) (string, func() error) {
			at := network.Namespace(firstEtcdPlace + i)
			return at.Address(1), at.Enter
		}})
	var machines []*rig.Namespace
	for place := firstMemberPlace; place < firstEtcdPlace; place++ {
		machines = append(machines, network.Namespace(place))
	}
	c := threeSites{network: network, Cluster: rig.New(t, rig.Options{PGVersion: "18", Nodes: len(machines), Machines: machines,
		SmallWALFiles: true, EtcdServers: etcd, BootstrapDCS: settings + "\n    synchronous_mode: quorum\n    synchronous_mode_strict: true"})}
	for _, d := range c.Nodes {
		d.WriteConfig("site: " + c.siteOf(d))
	}
	return c
}

func (c threeSites) siteOf(d *rig.Node) string {
	return siteOfPlace[firstMemberPlace+slices.Index(c.Nodes, d)]
}

// start is like StartAll, with a timeout that allows for four clones over slow links.
func (c threeSites) start() {
	for _, d := range c.Nodes {
		d.Start()
	}
	c.AwaitHealthy(10 * time.Minute)
}

func (c threeSites) split(site string) (inside, outside []*rig.Node) {
	for _, d := range c.Nodes {
		if c.siteOf(d) == site {
			inside = append(inside, d)
		} else {
			outside = append(outside, d)
		}
	}
	return inside, outside
}

// lose cuts a site off from the others and returns the time until a new client commits outside it. If isolate is set,
// the site keeps running and clients still reach it. Otherwise its machines fail. The site is back when lose returns.
func (c threeSites) lose(t *testing.T, site string, isolate bool) time.Duration {
	inside, outside := c.split(site)
	etcd := slices.Index(siteNames, site)
	hadRaftLeader, began := c.Store.Leader() == etcd, time.Now()
	c.network.CutLinks(func(a, b int) bool {
		return (siteOfPlace[a] == site) != (siteOfPlace[b] == site) && (!isolate || a != 0 && b != 0)
	})
	if !isolate {
		c.Store.Kill(etcd)
		for _, d := range inside {
			d.KillMachine()
		}
	}
	w := c.StartWriterOn(outside) // connections to the site may hang
	outage := w.FirstAckAt().Sub(began).Round(time.Millisecond)
	t.Logf("site %s, isolated %v, had etcd's leader %v: write outage %v", site, isolate, hadRaftLeader, outage)
	w.Stop()
	require.Zero(t, w.LostWrites())
	c.network.CutLinks(nil)
	if !isolate {
		c.Store.Restart(etcd)
		for _, d := range inside {
			d.Start()
		}
	}
	return outage
}

// awaitReady waits until the cluster is ready for an early failover, and returns the leader's site.
func (c threeSites) awaitReady(t *testing.T) string {
	c.AwaitReady()
	awaitRenewals(t, c.Cluster)
	return c.siteOf(c.AwaitReady())
}

// TestPrivilegedThreeSites loses and isolates each of three sites under load while it has the leader. SITE_LOSSES is
// the number of times per site. PROVE=full makes that 10, and reports the ratio of the outage to that of
// Patroni at its shortest timings, which needs an idle machine.
func TestPrivilegedThreeSites(t *testing.T) {
	full := os.Getenv("PROVE") == "full"
	losses, err := strconv.Atoi(cmp.Or(os.Getenv("SITE_LOSSES"), map[bool]string{true: "10", false: "2"}[full]))
	require.NoError(t, err)
	network := rig.NewNet(t, len(siteOfPlace), func(a, b int) time.Duration {
		from, to := siteOfPlace[a], siteOfPlace[b]
		return (siteDistance[[2]string{from, to}] + siteDistance[[2]string{to, from}]) / 2
	})
	var ours, theirs time.Duration
	t.Run("pgregent", func(t *testing.T) { ours = loseEachSite(t, network, losses) })
	if full {
		t.Run("Patroni", func(t *testing.T) { theirs = loseSitesWithPatroni(t, network) })
		t.Logf("median write outage: %v, and %v with Patroni; ratio %.1f", ours, theirs, float64(theirs)/float64(ours))
	}
}

func loseEachSite(t *testing.T, network *rig.Net, losses int) (medianOutage time.Duration) {
	c := newThreeSites(t, network, fastConfig+"\n    synchronous_cross_site: remote_only")
	c.start()
	command := func(args ...string) string {
		return operator(t, append([]string{"-c", c.Nodes[0].ConfigFile}, args...)...)
	}
	moveLeader := func(site string) {
		if c.awaitReady(t) != site {
			command("switchover", "--site", site, "--force")
			require.Equal(t, site, c.awaitReady(t))
		}
	}
	moveLeader("east")
	for _, site := range siteNames {
		out := command("whatif", "--lost-site", site)
		t.Log(out)
		require.Regexp(t, `^(FAILOVER|OK): (?s:.*)Data loss: +none`, out)
	}
	t.Log(command("list"))
	load := []*rig.Writer{c.StartWriter(), c.StartWriter()}

	leader := c.AwaitLeader()
	timeline := c.State().Members[slices.Index(c.Nodes, leader)].Timeline
	network.CutLinks(func(a, b int) bool {
		from, to := siteOfPlace[a], siteOfPlace[b]
		return from == "west" && to == "north" || from == "north" && to == "west"
	})
	for range 3 { // longer than the ttl
		awaitRenewals(t, c.Cluster)
	}
	network.CutLinks(nil)
	for _, site := range []string{"west", "north"} {
		c.awaitReady(t)
		c.lose(t, site, site == "west")
	}
	require.Equal(t, leader.Name, c.AwaitReady().Name, "a fault of the standby sites caused a failover")
	require.Equal(t, timeline, c.State().Members[slices.Index(c.Nodes, leader)].Timeline)

	var outages []time.Duration
	for round := range losses {
		for _, site := range siteNames {
			moveLeader(site)
			outages = append(outages, c.lose(t, site, round%2 == 1))
		}
	}
	c.AwaitReady()
	acknowledged := 0
	for _, w := range load {
		w.Stop()
		require.Zero(t, w.LostWrites())
		acknowledged += w.AckedCount()
	}
	t.Logf("%d losses of the leader's site: write outage median %v, maximum %v; none of %d acknowledged commits lost",
		len(outages), middle(outages), slices.Max(outages), acknowledged)
	return middle(outages)
}

// loseSitesWithPatroni measures the same with Patroni 4.1, which knows no sites. With two acknowledgments, every commit
// reaches a second site too.
func loseSitesWithPatroni(t *testing.T, network *rig.Net) (medianOutage time.Duration) {
	c := newThreeSites(t, network, "\n    ttl: 20\n    loop_wait: 1\n    retry_timeout: 3\n    synchronous_node_count: 2")
	for _, d := range c.Nodes {
		d.UsePatroni()
	}
	c.start()
	c.StartWriter()
	var outages []time.Duration
	for round := range 3 {
		c.AwaitHealthy(3 * time.Minute)
		rig.Eventually(t, time.Minute, "all standbys are synchronous", func() bool {
			key := c.State().Sync
			return len(key.Standbys) == 4 && key.Quorum == 2
		})
		outages = append(outages, c.lose(t, c.siteOf(c.AwaitLeader()), round%2 == 1))
	}
	t.Logf("write outage: median %v, maximum %v", middle(outages), slices.Max(outages))
	return middle(outages)
}
