package sim

import "github.com/pgregent/pgregent/internal/sim/simcluster"

// Row is one seeded mistake, the invariants that may notice it first, and what its seeds have in common. A mistake that
// plain seeds seldom reach is given the faults it needs; it is not given their order or their times.
type Row struct {
	Options
	Expect []string
	// the first seed that the short form plays: the mistake is rare, because a second rule covers for it; 0: the first
	From uint64
}

// Mistakes is the table of seeded mistakes.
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
