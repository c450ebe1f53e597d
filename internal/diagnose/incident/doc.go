// Package incident builds incident reports from the members' event logs: which member was the leader when, how long the
// cluster accepted no writes, why, and what was lost.
//
// Each member records its own actions and observations, using its own clock. No single log is complete, because a
// member records nothing while it is down. A report therefore merges the logs of all members and states how certain
// each conclusion is. [Reconstruct] is the entry point.
package incident
