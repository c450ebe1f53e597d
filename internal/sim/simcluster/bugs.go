package simcluster

// Bug disables one safety mechanism of the model. The simulation must then find a violation that the mechanism
// prevents.
type Bug string

// Injected bugs. The comments name the rule of the lease protocol or the hazard.
const (
	NoBug             Bug = ""
	BugNoGuard        Bug = "no guard: no deadline"                        // R7, A1
	BugNameOnly       Bug = "identity is the name only"                    // A15
	BugOrphans        Bug = "orphan backends ignored"                      // R8, A4
	BugLeftovers      Bug = "a new guard leaves what the last one left"    // A4, A5
	BugNoKernelTimer  Bug = "no kernel timer"                              // A2
	BugNoDeathSignal  Bug = "no death signal"                              // A2
	BugNoSignal       Bug = "no standby.signal at rest"                    // A17
	BugKeepsStreaming Bug = "a receiver outlives its configuration"        // R15
	BugEarlyRelease   Bug = "a lease is given back while its server stops" // R8
)

func (w *World) broken(m Bug) bool { return w.opt.Bug == m }
