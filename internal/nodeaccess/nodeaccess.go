// Package nodeaccess gives the project's own packages access to the agent inside an ha.Node. An exported method of the node
// would make the agent's types part of the public API.
package nodeaccess

import "github.com/pgregent/pgregent/internal/agent"

// Handle is embedded in ha.Node. It adds no exported field or method.
type Handle struct{ agent *agent.Node }

// NewHandle returns the handle of an agent.
func NewHandle(a *agent.Node) Handle { return Handle{agent: a} }

func (h Handle) unwrap() *agent.Node { return h.agent }

// Agent returns the agent of an *ha.Node.
func Agent(node interface{ unwrap() *agent.Node }) *agent.Node { return node.unwrap() }
