// Package sim runs random fault schedules on the model cluster of package simcluster and checks the invariants after
// every event. A seed determines everything: the cluster, the network's behavior, the faults and their timing, and
// every delay. The same seed always produces the same events (Result.Hash).
//
// Each seed first selects the kinds of faults to inject and their frequencies (swarm testing), so that rare
// combinations occur. At the end all faults are healed, and the cluster must become healthy within a bounded time.
//
// A failing seed is minimized and printed as a scenario in simcluster's text format. To run the simulation:
//
//	go test ./internal/sim               300 seeds, and each injected bug until an invariant detects it
//	PROVE=full go test ./internal/sim    20,000 seeds; SEEDS=n sets the number
//	SEED_BASE=n go test ./internal/sim   the seeds after n; CI derives n from the commit
//	SEED=n go test -v -run TestSeeds ./internal/sim
//	MINIMIZE=0                           prints a failing schedule in full
//
// The agent, the guard, the postmaster and busy backends crash and freeze, individually and together. The checks are
// those of docs/protocol.md: I1 and I2 for every process that may acknowledge a write, including orphaned backends; I3,
// I4, I10 to I14, I16, I18, L1 and L4; and, in clusters with Patroni members, G2 and G4. Busy loops are detected as
// well.
//
// The following are not treated as violations:
//   - the two exceptions in package simcluster: a node on which no process is left to fence, and a crash before
//     standby.signal is written;
//   - WAL that is mixed because a Patroni member's promotion has no ID;
//   - the choice of branch after an operator deleted the lease record;
//   - WAL that PostgreSQL streams on its own while its agent is dead, frozen or cut off from the DCS;
//   - a second writer while a guard has no deadline because the cluster is paused, or after an operator has overridden
//     its paused lease record;
//   - failure to recover in a cluster with Patroni members, which is only counted.
//
// The package has no rules or model of its own. It samples schedules, and does not replace the exhaustive check of the
// lease protocol.
package sim
