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
		{Options: Options{Bug: simcluster.BugNoGuard}, Expect: []string{"I1", "I2", "I12", "I3"}},
		{Options: Options{Bug: simcluster.BugNameOnly, Duplicate: true}, Expect: []string{"I1", "I3", "I2", "I4"}},
		{Options: Options{Bug: simcluster.BugOrphans, Focus: []string{"kill-postmaster"}},
			Expect: []string{"I13", "I1", "I2"}},
		{Options: Options{Bug: simcluster.BugLeftovers, Focus: []string{"freeze-postmaster", "kill-guard"}},
			Expect: []string{"I1", "I2", "I3"}, From: 230},
		{Options: Options{Bug: simcluster.BugNoKernelTimer, Focus: []string{"freeze-guard"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Bug: simcluster.BugNoDeathSignal, Focus: []string{"kill-guard", "kill-agent"}},
			Expect: []string{"I1", "I2", "I3"}},
		{Options: Options{Bug: simcluster.BugNoSignal, Focus: []string{"start-manually"}},
			Expect: []string{"I14", "I1"}},
		{Options: Options{Bug: simcluster.BugKeepsStreaming, Synchronous: "synchronous_mode=quorum early=on",
			NoFailsafe: true, Only: true, ReliableDCS: true, Focus: []string{"freeze", "cut-pair"}},
			Expect: []string{"I3", "I1", "I5"}, From: 700},
		{Options: Options{Bug: simcluster.BugEarlyRelease, Focus: []string{"kill-agent"}},
			Expect: []string{"I13", "I1"}},
	}
}
