// Package upgrade adds major upgrades to a [local.Server]. Without it, the member refuses them. Every member of a
// cluster needs it for an upgrade.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
package upgrade

import (
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/upgrade"
)

// Feature returns the feature, which is an argument of [local.Open].
func Feature() local.Feature { return component.AsFeature(upgrade.Attach) }
