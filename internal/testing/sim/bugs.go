package sim

import "github.com/pgregent/pgregent/internal/testing/sim/simcluster"

// BugCase describes an injected bug, the invariants that may detect it first, and the options for its seeds. A bug that
// ordinary seeds rarely trigger is given the kinds of faults that it needs, but not their order or timing.
type BugCase struct {
	Options
	ExpectedInvariants []string
}

// Bugs returns the table of injected bugs.
func Bugs() []BugCase {
	return []BugCase{
		{Options: Options{Bug: simcluster.BugNoGuardDeadline}, ExpectedInvariants: []string{"I1", "I2", "I12", "I3"}},
		{Options: Options{Bug: simcluster.BugIdentityByName, Focus: []string{"duplicate"}},
			ExpectedInvariants: []string{"I1", "I3", "I2", "I4"}},
		{Options: Options{Bug: simcluster.BugIgnoresOrphans, Focus: []string{"kill-postmaster"}},
			ExpectedInvariants: []string{"I13", "I1", "I2"}},
		{Options: Options{Bug: simcluster.BugIgnoresLeftovers, Focus: []string{"freeze-postmaster", "kill-guard"}},
			ExpectedInvariants: []string{"I1", "I2", "I3"}},
		{Options: Options{Bug: simcluster.BugNoKernelTimer, Focus: []string{"freeze-guard"}},
			ExpectedInvariants: []string{"I1", "I2", "I3"}},
		{Options: Options{Bug: simcluster.BugNoDeathSignal, Focus: []string{"kill-guard", "kill-agent"}},
			ExpectedInvariants: []string{"I1", "I2", "I3"}},
		{Options: Options{Bug: simcluster.BugNoStandbySignal, Focus: []string{"start-manually"}},
			ExpectedInvariants: []string{"I14", "I1"}},
		{Options: Options{Bug: simcluster.BugKeepsStreaming, Synchronous: "synchronous_mode=quorum early=on",
			NoFailsafe: true, Only: true, Focus: []string{"freeze", "cut-pair"}},
			ExpectedInvariants: []string{"I3", "I1", "I5"}},
		{Options: Options{Bug: simcluster.BugEarlyRelease, Focus: []string{"kill-agent"}},
			ExpectedInvariants: []string{"I13", "I1"}},
	}
}
