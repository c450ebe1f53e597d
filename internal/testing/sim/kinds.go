package sim

import (
	"math/rand/v2"
	"slices"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// Tier says how the schedules of a configuration relate to the assumptions in docs/safety.md.
type Tier string

const (
	// Unrestricted schedules violate any number of assumptions, and are still checked against every invariant. They find
	// injected bugs sooner, but correct code fails some of them, so no configuration uses them.
	Unrestricted Tier = ""
	// Within schedules violate no assumption. Every invariant must hold, and the cluster must recover without an operator.
	Within Tier = "within"
	// Beyond schedules violate one assumption, once. Only the invariants in the row of that breach may be violated, and the
	// cluster must recover when the operator runs the commands that pgregent check prints.
	Beyond Tier = "beyond"
)

// FaultKind is a kind of fault.
type FaultKind struct {
	Name string
	// Breach is the way in which the fault violates the assumptions, or empty if it is within them.
	Breach simcluster.Breach
	weight int // the relative frequency in seeds that include it
}

// FaultKinds returns every kind of fault. docs/internals/simulation.md lists them, and a test compares the two.
func FaultKinds() []FaultKind {
	const within = ""
	return []FaultKind{
		// Machines and processes.
		{"kill", within, 3}, {"kill-agent", within, 2}, {"kill-postgres", within, 2}, {"kill-guard", within, 1},
		{"kill-postmaster", within, 2}, {"kill-new", within, 1}, {"kill-agent-and-guard", within, 1}, {"freeze", within, 3},
		{"freeze-node", within, 1}, {"freeze-guard", within, 2}, {"freeze-postmaster", within, 2}, {"freeze-several", within, 1},
		{"freeze-receiver", within, 2}, {"stop", within, 2}, {"busy", within, 1}, {"drift", within, 1}, {"witness", within, 3},
		// PostgreSQL.
		{"fail", within, 2}, {"break", within, 2}, {"crash-under-load", within, 2}, {"slow-checkpoint", within, 2},
		{"hold-replay", within, 1}, {"parameter-too-low", within, 1},
		// Disks.
		{"hang-disk", within, 2}, {"slow-disk", within, 1}, {"replace-machine", within, 1},
		// The network and the DCS.
		{"cut", within, 2}, {"cut-dcs", within, 3}, {"cut-pair", within, 2}, {"cut-members", within, 2},
		{"brief-partition", within, 2}, {"slow-dcs", within, 2}, {"slow-wal", within, 2}, {"slow-cut", within, 1},
		{"lose-reply", within, 3}, {"ttl-lost", within, 1}, {"lose-site", within, 2}, {"expire-session", within, 1},
		// Sequences that are aimed at failsafe mode.
		{"dcs-outage", within, 4}, {"holder-cut", within, 3}, {"voter-restart", within, 3}, {"voter-flip", within, 2},
		{"list-lost", within, 2},
		// Operators.
		{"switchover", within, 4}, {"failover", within, 1}, {"schedule", within, 1}, {"pause", within, 1}, {"ttl", within, 2},
		{"tag", within, 1}, {"start-manually", within, 1}, {"restart-postgres", within, 2}, {"schedule-restart", within, 1},
		{"reinit", within, 1}, {"cancel-reinit", within, 1}, {"rolling-restart", within, 1}, {"standby-cluster", within, 1},
		{"duplicate-with-pki", within, 1}, {"restore-embedded-dcs", within, 1},

		{"wrong-clock", simcluster.BreachClocks, 1},
		{"kill-all-processes", simcluster.BreachAllProcesses, 1},
		{"freeze-all-processes", simcluster.BreachAllProcesses, 1},
		{"wipe", simcluster.BreachWipe, 3},
		{"roll-back", simcluster.BreachRollback, 3},
		{"roll-back-running", simcluster.BreachRunningRollback, 1},
		{"lose-state", simcluster.BreachLostState, 1},
		{"lose-voter-state", simcluster.BreachLostState, 1},
		{"lose-events", simcluster.BreachLostState, 1},
		{"restore-lease", simcluster.BreachDCSLoss, 1},
		{"restore-dcs", simcluster.BreachDCSLoss, 2},
		{"empty-dcs", simcluster.BreachDCSLoss, 2},
		{"delete-leader", simcluster.BreachDCSEdit, 1},
		{"delete-lease", simcluster.BreachDCSEdit, 1},
		{"delete-initialize", simcluster.BreachDCSEdit, 1},
		{"garbage", simcluster.BreachDCSEdit, 2},
		{"duplicate", simcluster.BreachCopy, 2},
		{"swap", simcluster.BreachPatroni, 2},
	}
}

// isPossible reports whether the cluster has what a kind of fault acts on.
func (p *seedProfile) isPossible(kind string, o Options) bool {
	switch kind {
	case "witness":
		return p.hasWitness
	case "lose-site":
		return o.CrossSite != ""
	case "wrong-clock":
		return o.Unfenced
	case "swap":
		return o.Patroni || o.Tier == Unrestricted && !o.Init
	case "duplicate":
		return !o.Init
	case "duplicate-with-pki", "restore-embedded-dcs":
		return o.Init
	case "dcs-outage", "holder-cut", "voter-restart", "voter-flip", "list-lost", "lose-voter-state":
		return p.hasFailsafe
	}
	return true
}

// drawFaultKinds selects a random subset of the kinds. Small subsets repeat the same few faults often, and large ones
// combine many.
func (p *seedProfile) drawFaultKinds(r *rand.Rand, o Options) {
	oneIn := pickRandom(r, 3, 5, 10)
	var breaches, focusedBreaches []string
	for _, k := range FaultKinds() {
		drawn := r.IntN(oneIn) == 0 && !o.Only
		isInFocus := slices.Contains(o.Focus, k.Name)
		if isInFocus {
			drawn, k.weight = true, max(k.weight, 2)
		}
		// Wrong clocks and Patroni members are properties of the cluster, so their faults belong to one breach.
		isRepeatable := k.Breach == "" || k.Breach == simcluster.BreachClocks || k.Breach == simcluster.BreachPatroni
		weighted := slices.Repeat([]string{k.Name}, k.weight)
		switch {
		case !p.isPossible(k.Name, o):
		case isRepeatable || o.Tier == Unrestricted:
			if drawn {
				p.faultKinds = append(p.faultKinds, weighted...)
			}
		case isInFocus:
			focusedBreaches = append(focusedBreaches, weighted...)
		default:
			breaches = append(breaches, weighted...)
		}
	}
	if len(p.faultKinds) == 0 {
		p.faultKinds = []string{"kill"}
	}
	if len(focusedBreaches) > 0 {
		breaches = focusedBreaches
	}
	if o.Tier == Beyond && !o.Patroni && !o.Unfenced {
		p.breachKind, p.breachAfter = pickRandom(r, breaches...), randomDuration(r, 0, p.faultDuration+faultOverhang)
	}
}
