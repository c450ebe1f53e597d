// Package nodeaccess gives the project's own packages access to the agent inside an ha.Node. A method of the node would
// make the agent's types part of the public API.
package nodeaccess

import "github.com/pgregent/pgregent/internal/agent"

// Agent returns the agent of node, which must be an *ha.Node. ha.New sets it before it returns the first node;
// this package cannot name that type without an import cycle.
var Agent func(node any) *agent.Node
