package policy

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/internal/wire/cluster"
)

// PostgreSQL starts a WAL receiver only after it has replayed all local WAL. After a restart of either server, a standby
// with recovery_min_apply_delay therefore does not stream for as long as that delay.

// MaxReplayLag is how far, in time, a standby's replay may be behind what it has received when a switchover or an upgrade
// stops the primary. The standby must replay all of that first, so the lag adds to the outage.
const MaxReplayLag = time.Second

// IsReplayDelayedOrPaused reports whether an operator has delayed or paused a standby's replay. Such a standby keeps
// streaming and acknowledging commits, but it cannot follow a new leader promptly. The agent never overrides that on a
// standby: the operator may rely on it to recover data that was deleted on the primary.
func IsReplayDelayedOrPaused(m cluster.Member) bool {
	return m.ReplayPaused || m.ApplyDelay > MaxReplayLag
}

// RollingRestartToleratesDisconnected reports whether a rolling restart continues while the named member does not
// stream: it delays its replay, and neither commits nor a failover rely on it.
func RollingRestartToleratesDisconnected(c cluster.Cluster, name string) bool {
	m, _ := c.Member(name)
	mayAcknowledge := c.Config.SynchronousMode != "" && MayBeSyncStandby(c, m)
	return m.ApplyDelay > 0 && m.Tags.NoFailover() && !mayAcknowledge
}

// whyReplayDelayExceedsTimeout returns which standby r would wait for in vain, with a remedy, or "".
func whyReplayDelayExceedsTimeout(c cluster.Cluster, r cluster.RollingRestart) string {
	for _, m := range c.Members {
		awaited := m.Name != c.Leader.Name && !m.Tags.NoStream() && !RollingRestartToleratesDisconnected(c, m.Name)
		if awaited && m.ApplyDelay > 0 && m.ApplyDelay >= r.Timeout() {
			return fmt.Sprintf("%s has a recovery_min_apply_delay of %v, so it cannot catch up within the timeout of %v; "+
				"give it the tags nofailover and nosync, or raise --timeout", m.Name, m.ApplyDelay, r.Timeout())
		}
	}
	return ""
}
