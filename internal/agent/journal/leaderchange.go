package journal

import (
	"fmt"
	"log/slog"

	"github.com/pgregent/pgregent/ha/events"
)

// takeover describes why this node acquired the lease from another member.
type takeover struct {
	isSwitchover  bool
	cause         string
	restoreTarget string // of a restore in place that was committed and had not ended
}

// classifyTakeover classifies an acquisition from what the DCS shows of the previous leader. Only that member's own log
// says why it stopped.
func classifyTakeover(m CycleSnapshot, last events.PreviousLeader) takeover {
	request := m.Cluster.Failover
	requested := request.Requested() && request.ScheduledAt.Before(m.wallTime)
	// A Patroni leader does not record the end of its WAL, so its missing key is the only sign of a handover.
	handedOver := last.Complete && last.HandedOver || last.Epoch == 0 && requested && request.Leader == last.Member
	switch {
	case last.RestoredTo != "":
		return takeover{cause: "the new leader was restored from a backup"}
	case last.Crashed:
		return takeover{cause: "PostgreSQL crashed on the old leader, which released the lease instead of recovering"}
	case handedOver && requested:
		return takeover{isSwitchover: true, cause: "requested by an operator"}
	case handedOver:
		return takeover{isSwitchover: true, cause: "the old leader shut down PostgreSQL and released the lease"}
	case requested && request.Candidate == m.Self.Name:
		return takeover{cause: "requested by an operator"}
	case last.Complete:
		return takeover{cause: "the old leader stopped PostgreSQL and released the lease without naming a successor"}
	case last.Released:
		return takeover{cause: "the old leader released the lease without handing over all of its WAL"}
	case last.Epoch == 0:
		return takeover{cause: "the leader key expired or was deleted"}
	case m.Lease.VersionAge < m.Lease.TTL:
		return takeover{cause: "the old leader was unreachable and its synchronous standbys revoked the lease"}
	}
	return takeover{cause: "the old leader stopped renewing its lease"}
}

// logLeaderChange logs a failover or a switchover if e records that this node accepts writes in place of another member.
//
// The time without a primary is measured from when the old leader was last known to be one, so it is an upper bound.
// `pgregent explain` narrows it with the old leader's events.
func logLeaderChange(log *slog.Logger, e events.Event, t takeover) {
	if e.Kind != events.BecamePrimary || e.Last == nil || e.Last.Member == "" || e.Last.Member == e.Member {
		return
	}
	var outage any = "unknown"
	if !e.Last.LastSeen.IsZero() {
		outage = max(e.At.Sub(e.Last.LastSeen), 0)
	}
	loss := describeDataLoss(*e.Last)
	if t.restoreTarget != "" {
		loss = fmt.Sprintf("the commits after the target of the restore in place (%s); since the restore: %s", t.restoreTarget, loss)
	}
	args := []any{
		"old_leader", e.Last.Member, "new_leader", e.Member, "cause", t.cause, "max_time_without_primary", outage,
		"data_loss", loss, "timeline", uint32(e.Timeline), "epoch", e.Epoch,
	}
	if e.CommitsWait {
		args = append(args, "commits", "waiting for a synchronous standby")
	}
	if t.isSwitchover {
		log.Info("switchover completed", args...)
	} else {
		log.Warn("failover completed", args...)
	}
}

// describeDataLoss returns what a new leader knows about lost commits at the time of its promotion.
func describeDataLoss(last events.PreviousLeader) string {
	switch {
	case last.RestoredTo != "":
		return "any commits after the recovery target (" + last.RestoredTo + ")"
	case last.RolledBack != "":
		return "possible: the data directory of " + last.RolledBack + " was rolled back"
	case last.Lossless && !last.Complete && len(last.Subscriptions) > 0:
		return "possible: the latest rows of subscriptions"
	case last.Complete, last.Lossless:
		return "none"
	case last.MissingBytes > 0:
		return fmt.Sprintf("at least %d bytes of WAL", last.MissingBytes)
	}
	return "unknown until the old leader rejoins"
}
