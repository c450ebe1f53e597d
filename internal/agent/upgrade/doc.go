// Package upgrade holds a member's part in a major upgrade of PostgreSQL: the jobs that run while the server is up, the
// progress that the member publishes, and the exclusion between the steps that change the data directory.
//
// Package policy decides the steps. The tasks that stop and start PostgreSQL are in package agent.
package upgrade
