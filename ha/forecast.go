package ha

import (
	"context"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/ha/rest"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/forecast"
)

// LostDCS stands for the DCS among the lost members of [WhatIf], unless a member has that name.
const LostDCS = health.LostDCS

// Forecast is the predicted state of a cluster after the loss of some members.
type Forecast struct {
	Lost   []string // the lost members, sorted
	Leader string   // the leader afterward; empty if there is none
	// Writes reports whether the cluster would acknowledge commits. Outage is about the longest time until it does, or
	// zero if writes are not interrupted.
	Writes bool
	Outage time.Duration
	// Loses reports whether acknowledged commits could be lost. Lacks is the number of bytes of WAL that Leader has not
	// received at this moment.
	Loses bool
	Lacks int64
	// OtherCandidates names the standbys that may be promoted instead of Leader. Under a write load, it is unknown which
	// one will have the most WAL. Lacks and UnreadySlots then describe the worst case among them and Leader.
	OtherCandidates []string
	// ReplayBacklog is the largest number of WAL bytes that Leader or one of OtherCandidates must replay before its
	// promotion, or 0 if that is negligible. Outage does not include the time for it.
	ReplayBacklog int64
	// UnreadySlots names the logical slots of which Leader has no ready copy. Their consumers could miss changes.
	UnreadySlots []string
	// Unreplicated reports whether a new leader would acknowledge commits without a synchronous standby, although
	// synchronous_mode is on.
	Unreplicated bool
	// HeldStandbys names the standbys that a new leader would need as synchronous standbys, but that could not follow it
	// because their replay is delayed or paused.
	HeldStandbys []string
	// Why explains why the cluster would not accept writes. Each of Remedies would be enough to change that.
	Why      string
	Remedies []string
}

// WhatIf predicts what would happen if the hosts of the given members failed now. It changes nothing. It reads the DCS
// and polls the members, which takes less than a second if the DCS responds.
func (n *Node) WhatIf(ctx context.Context, lost ...string) (Forecast, error) {
	f, err := n.agent.WhatIf(ctx, lost...)
	return Forecast(f), err
}

// WhatIf is like [Node.WhatIf], for a program that is not a member. It takes a snapshot of the DCS and the members'
// statuses; a member without a status counts as lost.
//
// The forecast runs the real election rules for each remaining member. It ignores pending switchover requests and
// assumes that Patroni members decide like pgregent.
func WhatIf(snapshot dcs.Snapshot, statuses []rest.PollResult, lost ...string) (Forecast, error) {
	f, err := forecast.WhatIf(snapshot, statuses, lost...)
	return Forecast(f), err
}

// Cluster is the state of a cluster in the DCS. Its fields correspond to Patroni's keys, such as Leader, Config, Sync
// and Members.
type Cluster = cluster.Cluster

// Member is what a member publishes in the DCS, such as its Name, Role, State, ConnURL, APIURL and Tags.
type Member = cluster.Member

// Decode returns the cluster state that a snapshot of the DCS holds.
func Decode(snapshot dcs.Snapshot) Cluster { return cluster.FromSnapshot(snapshot) }
