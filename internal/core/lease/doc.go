// Package lease implements the lease protocol, which determines which node may be the leader and until when, and how
// that is stored in a dcs.Store. docs/internals/protocol.md lists its rules and what fails without each.
//
// Lease is one node's protocol state, Voter is a member's record of its failsafe grants and votes, and Record is the
// value of the lease key. The package performs no I/O, reads no clock, and knows nothing about PostgreSQL. A record
// carries opaque metadata for its holder.
package lease
