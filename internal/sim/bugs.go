package sim

import "github.com/pgregent/pgregent/internal/sim/simcluster"

// Row describes an injected bug, the invariants that may detect it first, and the options for its seeds. A bug that
// ordinary seeds rarely trigger is given the kinds of faults that it needs, but not their order or timing.
type Row struct {
	Options
	Expect []string
	// From is the first seed of a short test run. It is set for bugs that a second rule usually masks.
	From uint64
}

// Mistakes returns the table of injected bugs.
func Mistakes() []Row {
	return []Row{
		{Options: Options{Mistake: simcluster.MistakeNoGuard}, Expect: []string{"I1", "I2", "I12", "I3"}},
		{Options: Options{Mistake: simcluster.MistakeNameOnly, Twin: true}, Expect: []string{"I1", "I3", "I2", "I4"}},
		{Options: Options{Mistake: simcluster.MistakeOrphans, Focus: []string{"kill-postmaster"}},
			Expect: []string{"I13", "I1", "I2"}},
		{Options: Options{Mistake: simcluster.MistakeLeftovers, Focus: []string{"freeze-postmaster", "kill-guard"}},
			Expect: []string{"I1", "I2", "I3"}, From: 230},
		{Options: Options{Mistake: simcluster.MistakeNoKernelTimer, Focus: []string{"freeze-guard"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Mistake: simcluster.MistakeNoDeathSignal, Focus: []string{"kill-guard", "kill-agent"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Mistake: simcluster.MistakeNoSignal, Focus: []string{"start-by-hand"}},
			Expect: []string{"I14", "I1"}},
		{Options: Options{Mistake: simcluster.MistakeReceives, Synchronous: "synchronous_mode=quorum early=on",
			Plain: true, Only: true, Honest: true, Focus: []string{"cut-pair", "freeze", "cut"}},
			Expect: []string{"I3", "I1", "I5"}},
		{Options: Options{Mistake: simcluster.MistakeGivesBack, Focus: []string{"kill-agent"}},
			Expect: []string{"I13", "I1"}},
	}
}
