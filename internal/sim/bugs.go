package sim

import "github.com/pgregent/pgregent/internal/sim/simcluster"

// BugCase describes an injected bug, the invariants that may detect it first, and the options for its seeds. A bug that
// ordinary seeds rarely trigger is given the kinds of faults that it needs, but not their order or timing.
type BugCase struct {
	Options
	Expect []string
	// From is the first seed of a short test run. It is set for bugs that a second rule usually masks.
	From uint64
}

// Bugs returns the table of injected bugs.
func Bugs() []BugCase {
	return []BugCase{
		{Options: Options{Mistake: simcluster.BugNoGuard}, Expect: []string{"I1", "I2", "I12", "I3"}},
		{Options: Options{Mistake: simcluster.BugNameOnly, Twin: true}, Expect: []string{"I1", "I3", "I2", "I4"}},
		{Options: Options{Mistake: simcluster.BugOrphans, Focus: []string{"kill-postmaster"}},
			Expect: []string{"I13", "I1", "I2"}},
		{Options: Options{Mistake: simcluster.BugLeftovers, Focus: []string{"freeze-postmaster", "kill-guard"}},
			Expect: []string{"I1", "I2", "I3"}, From: 230},
		{Options: Options{Mistake: simcluster.BugNoKernelTimer, Focus: []string{"freeze-guard"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Mistake: simcluster.BugNoDeathSignal, Focus: []string{"kill-guard", "kill-agent"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Mistake: simcluster.BugNoSignal, Focus: []string{"start-by-hand"}},
			Expect: []string{"I14", "I1"}},
		{Options: Options{Mistake: simcluster.BugKeepsStreaming, Synchronous: "synchronous_mode=quorum early=on",
			Plain: true, Only: true, Honest: true, Focus: []string{"freeze", "cut-pair"}},
			Expect: []string{"I3", "I1", "I5"}, From: 700},
		{Options: Options{Mistake: simcluster.BugEarlyRelease, Focus: []string{"kill-agent"}},
			Expect: []string{"I13", "I1"}},
	}
}
