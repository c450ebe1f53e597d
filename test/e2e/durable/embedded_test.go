package durable

import (
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrivilegedEmbedded is TestNothingIsLost in strict mode on the embedded DCS. Each member has its own network
// namespace, and a lost machine also loses its etcd. ONLY is a regular expression that selects faults by name.
func TestPrivilegedEmbedded(t *testing.T) {
	seed := uint64(number(t, "SEED", int(rand.Uint64()%1e9)))
	t.Logf("SEED=%d", seed)
	f := newTestbed(t, false, "\n    synchronous_mode: quorum\n    synchronous_mode_strict: true", func(o *rig.Options) {
		o.StoreType = rig.EmbeddedStore
		o.Machines = rig.NewSwitch(t, o.Nodes)
		o.SmallEtcdDisks = true
	})
	own := embeddedFaults()
	only := regexp.MustCompile(os.Getenv("ONLY"))
	all := slices.DeleteFunc(slices.Concat(own, own, f.faults), func(one fault) bool {
		return one.name == "member replaced" || !only.MatchString(one.name) // there is no spare machine
	})
	// The faults come in turn, so that a short run has one of each that is specific to the embedded DCS.
	for round := range number(t, "FAULTS", map[bool]int{true: 200, false: len(own)}[os.Getenv("PROVE") == "full"]) {
		f.faults = all[round%len(all):][:1]
		f.round(round, rand.New(rand.NewPCG(seed, uint64(round))))
	}
	f.finish()
}

// TestPrivilegedDefaultCluster is TestNothingIsLost on the cluster that pgregent init creates: the embedded DCS with
// quorum commit, early failover and failsafe mode. The faults come in turn, so that a short run has one of each.
//
//make:ci
func TestPrivilegedDefaultCluster(t *testing.T) {
	seed := uint64(number(t, "SEED", int(rand.Uint64()%1e9)))
	t.Logf("SEED=%d", seed)
	f := newTestbed(t, false, "", func(o *rig.Options) {
		o.BootstrapDCS = rig.InitDCS
		o.StoreType = rig.EmbeddedStore
		o.Machines = rig.NewSwitch(t, o.Nodes)
	})
	names := []string{"machine lost", "replication interrupted", "machine partitioned", "link cut", "all machines lost"}
	all := slices.DeleteFunc(slices.Concat(f.faults, embeddedFaults()), func(one fault) bool {
		return !slices.Contains(names, one.name)
	})
	require.Len(t, all, len(names))
	for round := range number(t, "FAULTS", map[bool]int{true: 30, false: len(all)}[os.Getenv("PROVE") == "full"]) {
		f.faults = all[round%len(all):][:1]
		f.round(round, rand.New(rand.NewPCG(seed, uint64(round))))
	}
	f.finish()
}

func embeddedFaults() []fault {
	return []fault{
		{name: "machine partitioned", lasts: true, begin: func(_ *testbed, n *rig.Node, _ *rand.Rand) { n.Isolate() }},
		{name: "link cut", lasts: true, begin: func(f *testbed, n *rig.Node, rng *rand.Rand) {
			rig.Partition(f.t, n.Machine(), pick(rng, f.c.OtherNodes(n)).Machine())
		}},
		{name: "etcd killed", own: true, begin: func(f *testbed, n *rig.Node, _ *rand.Rand) {
			f.c.Store.Kill(f.c.Embedded().Index(n))
		}},
		{name: "etcd wiped", own: true, begin: func(f *testbed, n *rig.Node, _ *rand.Rand) { f.c.Embedded().Wipe(n) }},
		{name: "killed while rejoining", own: true, begin: (*testbed).interruptRejoin},
		{name: "etcd disk full", lasts: true, begin: func(f *testbed, n *rig.Node, _ *rand.Rand) {
			f.c.Embedded().FillDisk(n)
		}},
		{name: "all machines lost", lasts: true, begin: func(f *testbed, _ *rig.Node, _ *rand.Rand) {
			for _, n := range f.c.Nodes {
				n.KillMachine()
			}
		}},
	}
}

// interruptRejoin wipes a member's etcd and kills its machine while it is being removed, added or promoted.
func (f *testbed) interruptRejoin(n *rig.Node, rng *rand.Rand) {
	e := f.c.Embedded()
	e.Wipe(n)
	e.Kill(e.Index(n))
	step := pick(rng, []string{"request.json", "member"}) // created before the removal, and after the addition
	rig.Eventually(f.t, time.Minute, "the member starts to rejoin", func() bool {
		_, stepErr := os.Stat(n.EtcdDataDir() + "/" + step)
		_, laterErr := os.Stat(n.EtcdDataDir() + "/member")
		return stepErr == nil || laterErr == nil
	})
	rig.Sleep(f.t.Context(), rig.RandomDuration(rng, 0, 300*time.Millisecond)) // varies the timing of the fault
	n.KillMachine()
	f.notes = append(f.notes, "after "+step+" was created")
}
