// Package dcsstate holds the agent's view of the DCS.
//
// [Store] reads the cluster's keys and keeps the last result. [Tracker] saves the newest content that the member has
// read, so that a DCS that was restored from a backup is detected and repaired (lease rule R16).
package dcsstate
