// Package prewarm adds prewarming to a [local.Server]: a standby keeps the primary's most used pages in its shared buffers.
// Without it, the setting prewarm has no effect. It needs the contrib libraries pg_buffercache and pg_prewarm.
//
// This package is experimental: its API can change in any minor release. See docs/compatibility.md.
package prewarm

import (
	"github.com/pgregent/pgregent/postgres/local"
	"github.com/pgregent/pgregent/postgres/local/internal/component"
	"github.com/pgregent/pgregent/postgres/local/internal/prewarm"
)

// Feature returns the feature, which is an argument of [local.Open].
func Feature() local.Feature { return component.AsFeature(prewarm.Attach) }
