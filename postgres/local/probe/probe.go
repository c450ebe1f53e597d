// Package probe adds the tests and samples of `pgregent check` to a [local.Server]: test commits, logins and replication
// connections, the comparison of a standby's settings and libraries with the leader's, indicators such as the age of
// transaction IDs, and the verification of the data files. Without it, checks, metrics and the comparison of members omit
// these, and the check of a switchover does not test the candidate.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
package probe

import (
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/probe"
)

// Feature returns the feature, which is an argument of [local.Open].
func Feature() local.Feature { return component.AsFeature(probe.Attach) }
