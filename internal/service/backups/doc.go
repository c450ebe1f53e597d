// Package backups schedules, expires and tests a cluster's backups, and decides what can be restored from them.
//
// The backup tool does not know which backups belong to the cluster's history: a failover or a restore abandons the end of a
// timeline, and the tool may already have copied that. An inventory therefore compares the repository's catalog with the
// timeline histories in the [Manifest]. All decisions are methods of the inventory, and perform no I/O.
//
// The [Manager] runs next to the HA loop and only reads its report, so a repository that hangs cannot delay a failover. On
// the leader, it runs one job at a time.
package backups
