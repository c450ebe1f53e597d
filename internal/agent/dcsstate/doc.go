// Package dcsstate holds the agent's view of the DCS.
//
// [Store] reads the cluster's keys and keeps the last result. [KnownStateTracker] keeps a copy of the newest lease
// record and keys in the state directory, so that a DCS that was restored from a backup is detected and repaired (lease
// rule R16).
package dcsstate
