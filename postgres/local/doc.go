// Package local implements postgres.Controller for a data directory on this machine, using the programs of PostgreSQL
// 15 to 19 (initdb, pg_basebackup, pg_rewind, pg_waldump, pg_verifybackup).
//
// Call [Open] as the user that owns the data directory, and pass the result as ha.Config.Postgres. Open works only on
// Linux; on other systems the package compiles, and package hatest simulates the servers.
//
// By default, a Server has what failover needs. Restores, major upgrades, prewarming and probes are each a [Feature] in
// a package of its own, which a program passes to Open if it wants it:
//
//	server, err := local.Open(config, restore.Feature(), upgrade.Feature(), prewarm.Feature(), probe.Feature())
//
// A Server manages the same files as Patroni: postgresql.conf and postgresql.base.conf, pg_hba.conf and pg_ident.conf if
// they are configured, standby.signal, the recovery parameters in postgresql.auto.conf, and the password file. A data
// directory can therefore move between Patroni and pgregent without being reinitialized.
//
// Its own state lives in Config.StateDir: markers for an unfinished rewind, base backup or initdb, diverged WAL that
// was preserved before a rewind or clone, and the names of the replication slots that it created.
//
// The package does not start or stop the server. Command returns the command line to a supervisor, which must be able
// to terminate the server at any time. The package also makes no HA decisions: it does not know the leader, holds no
// lease, and does not retry. A data directory that is replaced is renamed, not deleted, and one earlier copy is kept.
package local
