// Package lifecycle changes the files of the local member for the commands `pgregent member` and `pgregent dcs`: it
// backs up and restores the embedded DCS and the CA, prepares a member to join again, and changes its address. Package
// ctl holds the steps that involve the running cluster.
//
// The functions may be called by root or by the user who runs the agent. As root they change the process's effective
// user for a moment, so they must not run concurrently with other file operations.
package lifecycle
