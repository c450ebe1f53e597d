// Package policy makes all high availability decisions. [Decide] maps a [View], which is everything that one node
// observes at one instant, to a [Decision], which lists the actions to take and the reason for them. It is a pure
// function: it reads no clock, file or network and keeps no state, so the same View always yields the same Decision.
// The scenarios in testdata are its specification.
//
// The package does not access the DCS or PostgreSQL; package ha does. Nor does it implement the lease protocol. Whether
// the lease may be renewed, acquired or released is an input, [View.Lease].
//
// Where to start reading:
//   - What a node does next: Decide, and one file per situation, such as leader.go, noleader.go, follower.go and
//     pause.go.
//   - Which members may be promoted, and why others may not: [EvaluateCandidates].
//   - How the lease is renewed regardless of the decision: keeplease.go.
//   - Whether a member's WAL belongs to the cluster's history: lineage.go.
//   - When failed tasks are retried: retry.go.
package policy
