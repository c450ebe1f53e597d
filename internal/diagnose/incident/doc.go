// Package incident builds incident reports from the members' event logs: which member was the primary when, how long the
// cluster had none, why, and what was lost.
//
// Each member records its own actions and observations, using its own clock. No log is complete: a member records
// nothing while it is down, its log can be lost or rolled back, and Patroni keeps none. A report therefore gives an outage
// as the upper bound that the events prove, gives a cause only if a member recorded it, and names the members whose events are
// missing. [Reconstruct] is the entry point.
package incident
