package simcluster

// Bug disables one safety mechanism of the model. The simulation must then find a violation that the mechanism
// prevents.
type Bug string

// Injected bugs. The comments name the rule of the lease protocol or the hazard.
const (
	NoBug               Bug = ""
	BugNoGuardDeadline  Bug = "the guard has no deadline"                           // R7, A1
	BugIdentityByName   Bug = "members are identified by name only"                 // A15
	BugIgnoresOrphans   Bug = "orphaned backends are ignored"                       // R8, A4
	BugIgnoresLeftovers Bug = "a new guard ignores leftover processes"              // A4, A5
	BugNoKernelTimer    Bug = "no kernel timer"                                     // A2
	BugNoDeathSignal    Bug = "no parent death signal"                              // A2
	BugNoStandbySignal  Bug = "no standby.signal while stopped"                     // A17
	BugKeepsStreaming   Bug = "a WAL receiver keeps streaming unnoticed"            // R15
	BugEarlyRelease     Bug = "the lease is released before the server has stopped" // R8
)

func (w *World) hasBug(m Bug) bool { return w.opt.Bug == m }
