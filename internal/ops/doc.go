// Package ops implements the operations that an operator can request, such as a switchover or an upgrade. An operation
// validates its request against the state of the cluster, plans it, and records it in the DCS. The members' HA loops carry
// it out from there.
//
// ha.Node, the REST API and ha/admin all call this package, so an operation has the same rules for each of them. It
// knows nothing of HTTP or of terminals.
//
// An operation's error is an [api.Refusal], which tells whether anything was changed.
package ops
