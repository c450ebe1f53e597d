// Package health defines the assessments of a cluster: the [CheckResult] of `pgregent check`, the [Forecast] of
// `pgregent whatif`, and the [Overview] of `pgregent explain` and the status page. Package admin computes them from any
// process.
//
// Programs may rely on codes, severities, numbers and JSON names. Sentences are for people, and their wording may change.
// docs/tasks/check.md describes the codes of findings.
package health
