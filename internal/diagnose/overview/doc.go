// Package overview defines the summary of a cluster that `pgregent explain` and the status page show. Package forecast
// computes it.
package overview
