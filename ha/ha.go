// Package ha runs one member of a highly available PostgreSQL cluster.
package ha

import "github.com/pgregent/pgregent/internal/agent"

// Types of the HA loop.
type (
	Config   = agent.Config
	Node     = agent.Node
	Forecast = agent.Forecast
	Peers    = agent.Peers
	Reloaded = agent.Reloaded
	Scripts  = agent.Scripts
)

// LostStore names the DCS in a call to WhatIf.
const LostStore = agent.LostStore

// Functions and errors of the HA loop.
var (
	New          = agent.New
	Decode       = agent.Decode
	Release      = agent.Release
	WhatIf       = agent.WhatIf
	ErrNameTaken = agent.ErrNameTaken
)
