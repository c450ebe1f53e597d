// Package sim runs random fault schedules on the model cluster of package simcluster, which checks the invariants after
// every event. A seed determines everything: the cluster, the network's behavior, the faults and their timing, and
// every delay. The same seed always produces the same events (Result.Hash).
//
// Each seed first selects the kinds of faults to inject and their frequencies (swarm testing), so that rare
// combinations occur. At the end all faults are healed, and the cluster must become healthy within a bounded time.
// A schedule does not avoid a hazard because the code cannot handle it: such a failure is a defect to fix.
//
// The package has no rules or model of its own. It samples schedules, and does not replace an exhaustive check of the
// lease protocol. docs/internals/simulation.md explains how to run it and what to do about a failure.
package sim
