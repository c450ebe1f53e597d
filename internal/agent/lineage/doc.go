// Package lineage tracks where the local WAL came from, so that it is never mistaken for other WAL at the same
// position.
//
// [Tracker] reads the promotions that the WAL has passed through from its history, and keeps the state that must
// outlive the data directory. [RollbackDetector] detects that a member has lost WAL that it had flushed.
// [FormerRemoteMonitor] monitors the cluster that a promoted standby cluster used to follow.
package lineage
