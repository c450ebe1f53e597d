// Package upgrade adds major upgrades to a [local.Server]. Without it, the member refuses them. Every member of a
// cluster needs it for an upgrade.
package upgrade

import (
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/upgrade"
)

// Feature returns the feature, which is an argument of [local.Open].
func Feature() local.Feature { return component.AsFeature(upgrade.Attach) }
