package check

import (
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// connectedProxies returns the proxies that are connected to any member. The leader's description of a proxy is preferred,
// because a member that has been cut off from the proxy keeps an old one for a minute.
func (e *evaluation) connectedProxies() (proxies []health.Proxy) {
	leader, _ := e.respondingMember(e.clusterState.Leader.Name)
	proxies = append(proxies, leader.Diagnostics.Proxies...)
	for _, m := range e.Members {
		proxies = append(proxies, m.Diagnostics.Proxies...)
	}
	return api.UniqueProxies(proxies)
}
