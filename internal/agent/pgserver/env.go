package pgserver

import (
	"github.com/pgregent/pgregent/internal/agent/component"
	"github.com/pgregent/pgregent/internal/agent/dcsstate"
	"github.com/pgregent/pgregent/internal/agent/settings"
)

// Env holds the dependencies of a component that reconciles the local server with the cluster's state and configuration.
// A component that does not need all of them takes a component.Env and the others separately.
type Env struct {
	component.Env
	Store    *dcsstate.Store
	Config   *settings.Config
	Postgres *Controller
	Server   *Server
}
