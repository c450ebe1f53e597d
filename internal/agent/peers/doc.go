// Package peers observes the other members.
//
// [Poller] fetches their status over the REST API and their timeline history over the replication protocol.
// [ReachabilityMonitor] reports a member whose REST API cannot be reached. [LeaseRevoker] monitors the leader's host,
// so that synchronous standbys can replace it before its lease expires (lease rule R15).
package peers
