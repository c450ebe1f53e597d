// Package copies runs restored copies of the cluster next to the member's server. It implements feature.Copier.
//
// A copy is a standby without an upstream, a restore_command or a recovery target. The agent fetches the archived segments
// of the branch, reads their records, and puts into pg_wal exactly the WAL that precedes the target (see replayer). That
// has these consequences:
//
//   - The end of the recovery is the same on every member, and a target that the WAL lacks is an immediate error.
//   - The copy has no WAL beyond its target. pg_wal_replay_resume does nothing, and a restart needs no repository.
//   - The server never sees a history file or a segment of another branch.
//   - The agent sees each record before the server does, and can act on those that would pause the replay, lock a table,
//     or link the copy to a tablespace of the member.
//
// The same replay recovers a lost cluster in the member's own data directory; see [Copier.RecoverDataDir].
//
// The postmaster of a copy is a child of the agent and does not outlive it. The guard and the observer recognize the
// member's postmaster by its working directory, so they ignore a copy.
package copies
