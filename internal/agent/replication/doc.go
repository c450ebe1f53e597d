// Package replication keeps PostgreSQL's replication in line with the cluster state. The HA loop calls it at the end of
// each cycle.
//
// [Sync] manages synchronous_standby_names and the sync key, in the steps that package syncrep plans. [Slots] maintains
// the replication slots. [BacklogArchiver] archives the WAL that a failed leader had not archived. [WALRemovalDetector]
// and [ReplayMonitor] detect a standby that cannot stream, because its WAL was removed or its replay is blocked.
package replication
