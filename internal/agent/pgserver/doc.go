// Package pgserver is the agent's access to the local PostgreSQL server.
//
// [Server] observes it in the background and holds its latest status. [Controller] serializes the calls that change it,
// and applies settings. Neither starts or stops a postmaster; that is left to the guard (package fencing).
package pgserver
