// Package operation defines the states and results of operations on a cluster. The members report them, and package admin
// returns them.
package operation
