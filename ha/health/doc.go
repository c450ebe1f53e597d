// Package health defines the assessments of a cluster: the [CheckResult] of `pgregent check` and the [Forecast] of
// `pgregent whatif`. Package admin computes them from any process.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
//
// Programs may rely on codes, severities, numbers and JSON names. Sentences are for people, and their wording may change.
// docs/reference/problems.md describes the codes of findings.
package health
