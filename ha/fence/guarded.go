//go:build !pgregent_unguarded

package fence

// unguarded is true only with the build tag pgregent_unguarded, which tests use to show what happens without a guard:
// such a build has no deadline, kernel timer or parent-death signal. It leaves the ending of sessions to the postmaster,
// and does not kill orphans.
const unguarded = false
