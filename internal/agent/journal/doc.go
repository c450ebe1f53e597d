// Package journal records what happens on a member, for incident reports and metrics. No HA decision depends on it.
//
// [Log] derives events from each HA cycle and stores them in the state directory. [WriteTracker] tells it when
// PostgreSQL started and stopped accepting writes. [TransitionTracer] splits a failover or another transition into timed
// phases. [Cache] holds the events of all members, from which forecast.NewHistory reconstructs the cluster's history.
package journal
