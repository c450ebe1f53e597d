package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pgregent/pgregent/internal/sim/simcluster"
)

// profile holds the parameters that a seed determines before the run starts.
type profile struct {
	modelCommand     string   // the model command
	clusterCommand   string   // the cluster command
	faultKinds       []string // the kinds of faults to inject, repeated according to their weights
	maxFaultInterval time.Duration
	faultDuration    time.Duration // how long faults are injected
	ttl              int
	nodeNames        []string
	earlyExpiry      bool // sessions may expire early, and operators may delete the leader key
}

// faultKind is a kind of fault and its relative frequency in seeds that include it.
type faultKind struct {
	name   string
	weight int
}

func allFaultKinds() []faultKind {
	return []faultKind{
		{"kill", 3}, {"kill-agent", 2}, {"kill-postgres", 2}, {"freeze", 3}, {"freeze-node", 1}, {"cut", 2},
		{"cut-dcs", 3}, {"cut-pair", 2}, {"slow-dcs", 2}, {"slow-wal", 2}, {"lose-reply", 3}, {"drift", 1},
		{"switchover", 4}, {"failover", 1}, {"schedule", 1}, {"pause", 1}, {"ttl", 2}, {"delete-leader", 1},
		{"delete-lease", 1}, {"delete-initialize", 1}, {"expire-session", 1}, {"swap", 2}, {"wipe", 1}, {"stop", 2},
		{"fail", 2}, {"tag", 1}, {"garbage", 1}, {"ttl-lost", 1}, {"slow-cut", 1}, {"kill-new", 1},
		{"kill-guard", 1}, {"freeze-guard", 2}, {"kill-postmaster", 2}, {"freeze-postmaster", 2}, {"busy", 1},
		{"kill-agent-and-guard", 1}, {"freeze-several", 1}, {"start-manually", 1},
	}
}

// breaksLeaderKey reports whether a kind of fault lets a Patroni member acquire the leader key while a pgregent member
// still holds the lease.
func breaksLeaderKey(name string) bool {
	switch name {
	case "delete-leader", "expire-session", "delete-lease", "garbage", "restore-lease", "restore-dcs":
		return true
	}
	return false
}

func randomDuration(r *rand.Rand, lo, hi time.Duration) time.Duration {
	return lo + time.Duration(r.Int64N(int64(hi-lo)+1)).Truncate(time.Millisecond)
}

func pickRandom[T any](r *rand.Rand, list ...T) T { return list[r.IntN(len(list))] }

// drawProfile generates a random profile that includes the kinds in Options.Focus.
func drawProfile(r *rand.Rand, seed uint64, o Options) profile {
	p := profile{faultDuration: randomDuration(r, 40*time.Second, 100*time.Second),
		maxFaultInterval: randomDuration(r, time.Second, 12*time.Second)}
	p.ttl = pickRandom(r, 4, 8, 8, 8, 10, 20)
	p.faultKinds = drawFaultKinds(r, o)
	for _, k := range p.faultKinds {
		p.earlyExpiry = p.earlyExpiry || breaksLeaderKey(k)
	}
	p.modelCommand = drawModel(r, seed, p.ttl, p.earlyExpiry, o.Late)
	if seed%3 == 0 {
		p.modelCommand += fmt.Sprintf(" drain=%v", time.Duration(seed%7)*time.Second+50*time.Millisecond)
	}
	if seed%2 == 1 {
		p.modelCommand += " agent-grace=1s"
	}
	if o.Bug != "" {
		p.modelCommand += " bug=" + strings.ReplaceAll(string(o.Bug), " ", "_")
	}
	p.drawNodes(r, o)
	p.drawFailsafe(seed, o)
	if o.CrossSite != "" {
		p.drawSites(r, o)
	}
	return p
}

// operatorFaultKinds returns operator requests to single nodes, and faults that interfere with them. They are injected
// only through Options.Focus, so that they do not change the schedules of other runs.
func operatorFaultKinds() []string {
	return []string{"restart-postgres", "schedule-restart", "reinit", "cancel-reinit", "parameter-too-low",
		"slow-checkpoint", "freeze-receiver", "break", "standby-cluster", "lose-events", "cut-members", "brief-partition",
		"restore-lease", "restore-dcs", "roll-back", "crash-under-load", "rolling-restart", "lose-site"}
}

func drawFaultKinds(r *rand.Rand, o Options) []string {
	var kinds []string
	reliableDCS := o.ReliableDCS || r.IntN(2) == 0
	for _, k := range allFaultKinds() {
		played := r.IntN(3) == 0 && !o.Only
		for _, f := range o.Focus {
			played = played || f == k.name
		}
		if !played || reliableDCS && breaksLeaderKey(k.name) {
			continue
		}
		for range k.weight {
			kinds = append(kinds, k.name)
		}
	}
	if slices.Contains(kinds, "delete-lease") || slices.Contains(kinds, "garbage") {
		// Deleting both keys is how an operator asks for a new cluster.
		kinds = slices.DeleteFunc(kinds, func(k string) bool { return k == "delete-initialize" })
	}
	for _, k := range operatorFaultKinds() {
		if slices.Contains(o.Focus, k) {
			kinds = append(kinds, k, k)
		}
	}
	if len(kinds) == 0 {
		kinds = []string{"kill"}
	}
	return kinds
}

func drawModel(r *rand.Rand, seed uint64, ttl int, earlyExpiry, late bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "model seed=%d writes=%v", seed, randomDuration(r, 300*time.Millisecond, 2*time.Second))
	slowest := pickRandom(r, 5*time.Millisecond, 50*time.Millisecond, 200*time.Millisecond)
	if ttl < 8 { // three requests must fit into half of lease.Validity
		slowest = min(slowest, 50*time.Millisecond)
	}
	fmt.Fprintf(&b, " jitter=%v", randomDuration(r, time.Millisecond, slowest))
	if r.IntN(2) == 0 {
		fmt.Fprintf(&b, " fence-lag=%v", randomDuration(r, 0, simcluster.MaxFenceLag))
	}
	if r.IntN(2) == 0 {
		fmt.Fprintf(&b, " expiry-delay=%v", randomDuration(r, 0, 3*time.Second))
	}
	for _, fault := range []string{"lose-request", "lose-reply"} {
		if r.IntN(3) == 0 {
			fmt.Fprintf(&b, " %s=%.3f", fault, pickRandom(r, 0.002, 0.01, 0.05))
		}
	}
	if late || r.IntN(3) == 0 {
		fmt.Fprintf(&b, " late=%.3f late-by=%v", pickRandom(r, 0.005, 0.02, 0.1),
			randomDuration(r, time.Second, 25*time.Second))
	}
	if earlyExpiry {
		b.WriteString(" early-expiry")
	}
	if seed%3 == 0 {
		b.WriteString(" watch-cache")
	}
	if seed%4 == 1 {
		b.WriteString(" heartbeat-stream")
	}
	return b.String()
}

func (p *profile) drawNodes(r *rand.Rand, o Options) {
	n := pickRandom(r, 2, 3, 3, 3, 3, 4)
	p.nodeNames = []string{"a", "b", "c", "d"}[:n]
	patronis := 0
	if o.Patroni || r.IntN(5) == 0 && o.Synchronous == "" { // Patroni members can lose commits among themselves
		patronis = 1 + r.IntN(n-1)
	}
	var b strings.Builder
	b.WriteString("cluster")
	for i, name := range p.nodeNames {
		b.WriteString(" " + name)
		if i >= n-patronis {
			b.WriteString(":patroni")
		}
	}
	loop := pickRandom(r, 1, 2, 2)
	fmt.Fprintf(&b, " ttl=%d loop_wait=%d retry_timeout=%d", p.ttl, loop, pickRandom(r, 2, 3))
	p.clusterCommand = b.String()
}
