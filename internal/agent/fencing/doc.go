// Package fencing is the agent's side of the connection to the guard process, which package fence implements.
//
// [Guard] holds the guard's last known state, replaces a guard that has died, and stops PostgreSQL through it.
package fencing
