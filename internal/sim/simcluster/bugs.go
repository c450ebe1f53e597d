package simcluster

// Mistake disables one safety mechanism of the model. The simulation must then find a violation that the mechanism
// prevents.
type Mistake string

// Injected bugs. The comments name the rule of the lease protocol or the hazard.
const (
	NoMistake            Mistake = ""
	MistakeNoGuard       Mistake = "no guard: no deadline"                        // R7, A1
	MistakeNameOnly      Mistake = "identity is the name only"                    // A15
	MistakeOrphans       Mistake = "orphan backends ignored"                      // R8, A4
	MistakeLeftovers     Mistake = "a new guard leaves what the last one left"    // A4, A5
	MistakeNoKernelTimer Mistake = "no kernel timer"                              // A2
	MistakeNoDeathSignal Mistake = "no death signal"                              // A2
	MistakeNoSignal      Mistake = "no standby.signal at rest"                    // A17
	MistakeReceives      Mistake = "a receiver outlives its configuration"        // R15
	MistakeGivesBack     Mistake = "a lease is given back while its server stops" // R8
)

func (w *World) broken(m Mistake) bool { return w.opt.Mistake == m }
