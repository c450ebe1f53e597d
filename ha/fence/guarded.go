//go:build !pgregent_unguarded

package fence

// unguarded is true only with the build tag pgregent_unguarded, which tests use to show what happens without a guard:
// no deadline, no kernel timer, no parent-death signal, and no signals to sessions or orphans.
const unguarded = false
