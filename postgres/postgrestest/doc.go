// Package postgrestest provides test helpers for code that controls PostgreSQL:
//   - Main runs a test binary as an unprivileged user.
//   - RunConformance is the conformance suite for real Controllers and their capabilities.
//
// The package does not install PostgreSQL; BinDir locates an existing installation. It is not meant for production
// use.
package postgrestest
