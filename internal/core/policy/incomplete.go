package policy

import "time"

// A member whose data directory is incomplete (Server.Incomplete) waits until the missing part is back. It is not
// started, promoted, rewound or reinitialized automatically: the missing files probably still exist, and WAL replayed
// without them would corrupt them. Self.Ineligible keeps it from acquiring the lease.

func describeIncompleteData(v View) string {
	return "the data directory is incomplete: " + v.Server.Incomplete.String()
}

// stopIfDataIncomplete stops a standby that runs on an incomplete data directory. That also removes it from the
// synchronous standbys.
func stopIfDataIncomplete(v View, c Config) (Decision, bool) {
	s := v.Server
	runsAsStandby := s.runsAs(RoleReplica) && s.Role != RolePrimary
	isManagedStandby := runsAsStandby && !v.Lease.Open && !c.Dynamic.Pause
	if !s.Incomplete.Applies() || !isManagedStandby {
		return Decision{}, false
	}
	d := Decision{Reason: ReasonDataIncomplete, Detail: describeIncompleteData(v) + "; stopping PostgreSQL",
		Wake: LeaderlessCycleInterval}
	return StartTaskUnlessBackingOff(v, TaskStop, d, Stop{}), true
}

// stayStoppedWithIncompleteData returns a decision without actions that tells the operator what the data directory
// lacks.
func stayStoppedWithIncompleteData(v View) Decision {
	return Decision{Reason: ReasonDataIncomplete, Wake: time.Second,
		Detail: describeIncompleteData(v) + "; PostgreSQL stays stopped until it is complete"}
}

// decideLeaderWithIncompleteData decides for a leader whose PostgreSQL is down and must not be started. It releases the
// lease if another member can be promoted.
func decideLeaderWithIncompleteData(v View, c Config) Decision {
	d := stayStoppedWithIncompleteData(v)
	if !PeersPolledRecently(v) {
		d.PollPeers = true
		return d
	}
	overdue := v.Server.DownFor > primaryStartTimeout(v, c)
	if best, ok := replacementLeader(v, c, overdue); ok {
		d.Detail = describeIncompleteData(v) + "; releasing the lease so that " + best + " can take over"
		d.Actions = []Action{Release{Unable: true}}
	}
	return d
}

// waitIfSourceDataIncomplete postpones a rewind or clone while its source reports an incomplete data directory. The
// local data may be the only complete copy (invariant I16).
func waitIfSourceDataIncomplete(v View, source, why string) (Decision, bool) {
	if m, _ := v.Cluster.Member(source); !m.Incomplete {
		return Decision{}, false
	}
	return Decision{Reason: ReasonDataIncomplete, Wake: time.Second,
		Detail: why + "; not cloning or rewinding from " + source + " while its data directory is incomplete"}, true
}
