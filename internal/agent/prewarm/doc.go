// Package prewarm warms the shared buffers of standbys, so that a new primary does not start with a cold cache.
//
// On the leader, a [Sender] lists the primary's hot pages and posts them to standbys: to the candidate before a
// switchover, and periodically with prewarm: continuous. On a standby, a [Loader] loads them and records how many are
// resident. Each agent connects only to its own server.
//
// No decision depends on this package, and nothing but the preparation of a switchover waits for it. Its failures are
// only logged.
package prewarm
