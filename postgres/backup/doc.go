// Package backup defines what pgregent needs from a backup tool, and decides what can be restored from a repository.
//
// A [Tool] copies files. It does not know which backups belong to the cluster's history, because a failover or a restore
// abandons the end of a timeline, and the tool may already have copied that. The functions of this package compare a
// repository's [Catalog] with the cluster's timeline history. They perform no I/O.
//
// Package pgbackrest implements Tool. To use another tool, implement [Tool] and [Repository], and set ha.Config.Backups.
package backup
