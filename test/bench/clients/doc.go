// Package clients holds the benchmarks that compare pgregent proxy with HAProxy, its kept sessions with forwarded and pooled ones,
// and the default cluster with Patroni and with an earlier build. They run clusters that pgregent init creates, with each member in
// its own network namespace, and therefore need root.
//
// Run them with "make bench-clients"; docs/performance.md describes the options. Each benchmark prints its figures, and
// the run fails if one of them misses its target.
package clients
