// Package verify finds damage in the relation files of a running server. A server judges only itself. Its peers supply
// evidence, so the primary and the standbys run the same code, and a damaged peer does not make a server look damaged.
//
// The catalog lists what is verified: the main fork of each permanent relation. That leaves out what may differ between
// sound servers: unlogged, temporary and uncommitted relations, orphaned files, and free space and visibility maps.
//
// # Why concurrent activity causes no false alarm
//
// No relation is locked and replay is not paused. The scan only nominates pages, and these rules decide.
//
// A file is missing if the catalog has it both before and after it was found absent. PostgreSQL creates a file before the
// commit that adds it to the catalog, and removes it after the commit that drops or rewrites the relation. The catalog is
// consulted in this way after every other finding too.
//
// A page is invalid if its header or checksum is wrong, and it has the same bytes a second later. A read can overlap a
// write and return parts of two versions. This rule assumes that the kernel does not stall for a second in the middle of
// copying one page; it is the only rule that depends on time.
//
// A page is ahead of the WAL if its LSN exceeds the end of the WAL, which is obtained after the page was read.
//
// A page is outdated if a peer has a valid, newer version whose LSN does not exceed the horizon. The horizon is the redo
// position of the last local checkpoint or restartpoint before the scan. Every change up to it has been written to the
// local files, whatever is in shared buffers and however far either server has advanced since. Four cases remain in which
// a sound server lacks such a version:
//
//   - Only hint bits differ. A record that sets them does not always advance the page's LSN on both servers. The pages must
//     therefore also differ in content that is always logged.
//   - The page is empty. Extending a relation is not logged.
//   - The LSN is not a position in the WAL. Index builds write pages with the LSNs 0 and 1, which are no evidence.
//   - VACUUM has truncated the relation here and not yet on the peer. The peer's page is therefore read again after the peer
//     has passed the local end of the WAL and has released its exclusive lock on the relation. A primary holds that lock
//     from before it logs a truncation until the file is truncated.
//
// A commit is lost if a peer's pg_xact has it, the local one does not, and the transaction had finished before the last local
// checkpoint or restartpoint began.
//
// LSNs are comparable only within one history, so the peer's timeline history must contain the local position. One session
// on each server lasts for the whole verification. A demotion, rewind or clone ends that session, and a promotion is seen
// in it. The verification is then incomplete, which is not damage.
package verify
