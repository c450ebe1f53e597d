// Package embeddeddcs operates on the files of the member on this machine: the data of its embedded DCS, the cluster's
// certificate authority (CA), and its configuration file. It is available on Linux only.
//
// [Open] returns the [Member] that a configuration file describes. Its operations follow the conventions of package
// [github.com/pgregent/pgregent/ha/admin]: one that needs a confirmation also has a method that only returns its plan, and
// an error wraps one of that package's classes. No operation asks for confirmation. The warnings of its plan say what the
// caller must make sure of.
//
// # Users
//
// The caller must be root or the user who runs the agent. As root, an operation that writes the member's files changes the
// user of the whole process to their owner while it does so. Nothing else in the process should use files meanwhile.
package embeddeddcs
