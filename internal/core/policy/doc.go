// Package policy makes all high availability decisions. [Decide] maps a [View], which is everything that one node
// observes at one instant, to a [Decision], which lists the actions to take and the reason for them. It is a pure
// function: it reads no clock, file or network and keeps no state, so the same View always yields the same Decision.
// The scenarios in testdata are its specification.
//
// The package does not access the DCS or PostgreSQL; package agent does. Nor does it implement the lease protocol.
// Whether the lease has expired, or may be renewed or released, is an input, [View.Lease].
//
// The comments use these terms:
//   - The lease is a record in the DCS that allows one member, its holder, to run a primary. Each acquisition begins an
//     epoch. The guard, which is the parent process of the postmaster, fences (stops) the primary if the lease is not
//     renewed in time. It then closes the epoch, and runs no primary until the lease is acquired again.
//   - Before a promotion, the holder announces it: it writes a unique ID, the new timeline and the switch point to the
//     lease record. The lineage is the resulting list of promotions, which identifies the cluster's WAL history.
//   - The sync key is the DCS key that names the leader and its synchronous standbys.
//
// Citations such as "rule R4" and "invariant I16" refer to docs/internals/protocol.md.
//
// Where to start reading:
//   - What a node does next: Decide, and one file per situation, such as leader.go, noleader.go, follower.go and
//     pause.go.
//   - Why this member may not acquire the lease: firstAcquireObstacle in acquire.go.
//   - Which members may be promoted, and why others may not: [EvaluateCandidates].
//   - How the lease is renewed regardless of the decision: keeplease.go.
//   - Whether a member's WAL belongs to the cluster's history: lineage.go.
//   - How an upgrade, a restore in place or a rolling restart takes part: [PlannedOperations].
//   - When failed tasks are retried: retry.go.
package policy
