// Package lease is the lease protocol: which node may lead, until when, and how that is kept in a dcs.Store. Its rules,
// and what breaks without each of them, are in docs/protocol.md.
//
// Lease is one node's side of it, Voter a member's memory of what it has promised, Record the value of the key `lease`.
// All of it is plain arithmetic on what the caller has read and sent: the package does no I/O, reads no clock, and
// knows no PostgreSQL. A record carries an opaque Note for whoever holds it.
package lease
