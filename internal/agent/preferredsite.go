package agent

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/policy"
)

// preferredSiteTimer measures how long policy.PreferredSiteIsReady has held in every HA cycle.
type preferredSiteTimer struct {
	running  bool
	since    time.Duration
	attempts int
}

// addToView records one HA cycle and sets the view's fields for the preferred site.
func (t *preferredSiteTimer) addToView(v *policy.View, c policy.Config) {
	if ready := policy.PreferredSiteIsReady(*v, c); !ready || !t.running {
		t.running, t.since = ready, v.Now
	}
	if site := c.Dynamic.PreferredSite; site == "" || v.Cluster.Status.CurrentSite == site {
		t.attempts = 0
	}
	v.PreferredSiteReadyFor, v.PreferredSiteAttempts = v.Now-t.since, t.attempts
}

// requestSwitchover carries out policy.SwitchToSite. It does not overwrite a request that an operator has just made.
func (n *Node) requestSwitchover(ctx context.Context, a policy.SwitchToSite) error {
	n.preferredSite = preferredSiteTimer{attempts: n.preferredSite.attempts + 1}
	n.log.Info("requesting switchover to preferred site", "site", a.Site, "attempt", n.preferredSite.attempts)
	return n.lease.Commit(ctx, withFailoverKey(dcs.Txn{}, n.store.Cluster, cluster.Failover{Leader: n.cfg.Name, Site: a.Site}))
}
