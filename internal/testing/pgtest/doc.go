// Package pgtest runs real PostgreSQL servers in tests: it finds the installed versions, runs a test binary as an
// unprivileged user, and starts, freezes and kills postmasters. Package postgrestest publishes the part that the tests of a
// custom controller need.
package pgtest
