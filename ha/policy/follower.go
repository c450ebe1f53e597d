package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
	"github.com/pgregent/pgregent/postgres/wal"
)

// follower decides while another member leads. It never starts, streams or rewinds against a leader whose WAL was not
// compared with its own first (hazards B9, B13), and never before that leader is a primary.
func follower(v View, c Config) Decision { return follow(v, c, v.Cluster.Leader.Name) }

// follow keeps this node's server behind a leader: a member, or that of another cluster.
func follow(v View, c Config, name string) Decision {
	switch v.Server.Data {
	case DataEmpty, DataInterrupted:
		return cloning(v, c, name, "the data directory is empty or a copy of it was interrupted", false)
	case DataInvalid, DataUnknown:
		return Decision{Reason: ReasonDataProblem, Detail: "the data directory cannot be used: " + v.Server.Problem,
			Wake: c.Dynamic.LoopWait}
	}
	if d, ok := besideLeader(v, name); ok {
		return d
	}
	switch v.Server.Process {
	case ProcessNone:
		return rejoining(v, c, name)
	case ProcessForeign:
		return Decision{Reason: ReasonForeignServer, Actions: []Action{Stop{}}, Wake: time.Second,
			Detail: "a postmaster that this node did not start runs in the data directory: it is stopped, and started again under the guard"}
	case ProcessUnknown:
		d := Decision{Reason: ReasonGuardSilent, Detail: "the guard does not answer", Wake: time.Second}
		if v.Server.Answers && v.Server.Role == RoleReplica { // which needs no guard
			d = detach(v, d, upstream(v, name))
		}
		return d
	}
	if !v.Server.Answers {
		return followerSilent(v, c, name)
	}
	return following(v, c, name)
}

// upstream is the member to stream from: replicatefrom if it is a replica that runs, nobody with nostream, else the
// leader.
func upstream(v View, leader string) string {
	if v.Self.Tags.NoStream() {
		return ""
	}
	if leader == cluster.RemotePrimary {
		return leader
	}
	return cmp.Or(v.Cluster.Upstream(v.Self.Name, v.Self.Tags), leader)
}

// following keeps a running replica on the leader.
func following(v View, c Config, name string) Decision {
	want := upstream(v, name)
	rest := c.Dynamic.LoopWait + 500*time.Millisecond // the leader's renewal wakes this node before that
	if v.Server.TooLow != "" && v.Server.ReplayPaused && !c.Dynamic.Pause {
		// PostgreSQL 14 and later pause the replay instead of ending; a restart takes the value from pg_control.
		d, _ := restart(v, c, Restart{}, "the replay waits for a restart: "+v.Server.TooLow)
		d.Reason = ReasonParameters
		if wait := retry(v, TaskRestart); wait > 0 {
			d.Actions, d.Wake = nil, wait
		}
		return d
	}
	if v.Server.Missing != "" {
		return starved(v, c, name)
	}
	if v.Server.Upstream == want && v.Server.Streaming && v.Server.Slots != "" && !c.Dynamic.Pause {
		d, _ := restart(v, c, Restart{}, "logical slots are copied from the leader, or dropped, which takes a restart: "+
			v.Server.Slots)
		d.Reason = ReasonSlots
		return d
	}
	if v.Server.Upstream == want && (v.Server.Streaming && !v.Server.Alone || want == "") {
		d := Decision{Reason: ReasonFollower, Wake: rest,
			Detail: fmt.Sprintf("following %s at %v", orNobody(want), v.Server.Branch.End)}
		if want != name && unnamed(v, name) {
			d.Probe = name
		}
		return scheduledRestart(v, c, d)
	}
	d := notFollowing(v, name, want)
	if ok, why := lineKnown(v, name); !ok {
		d = asking(v, d, name, why)
		if staysAway(v) {
			return d // which looks again within a second
		}
		return detach(v, d, want)
	}
	if d, ok := aheadOfPrimary(v, name); ok {
		return d
	}
	if want != name && unnamed(v, name) {
		d.Detail, d.Probe, d.Wake = d.Detail+": finding out whether it has made the timeline here", name, time.Second
		return detach(v, d, want)
	}
	switch rel, fork := compareLine(v); rel {
	case cluster.RelationBehind:
		if v.Server.Upstream == want && v.Line.Age > d.Wake/2 {
			d.Probe = name // it may have moved on; its answer wakes the loop, so it is not asked again at once
		}
		d.Actions = []Action{Follow{Member: want}} // also ends the receiver's pause between two tries
	case cluster.RelationDiverged, cluster.RelationOtherPromotion, cluster.RelationRestored:
		d.Reason, d.Detail = ReasonDiverged, divergence(v, name, rel, fork)+": PostgreSQL is stopped first"
		d.Actions = []Action{Stop{}}
	default:
		return detach(v, awaitHistory(v, d, name), want)
	}
	return d
}

// notFollowing says why a running replica is to be compared with the leader.
func notFollowing(v View, name, want string) Decision {
	d := Decision{Reason: ReasonNotStreaming, Wake: time.Second}
	switch {
	case v.Server.Upstream != want:
		d.Reason, d.Wake = ReasonRepointing, lookSoon
		d.Detail = fmt.Sprintf("%s leads: following it instead of %s", name, orNobody(v.Server.Upstream))
	case v.Server.Streaming:
		d.Reason = ReasonFollower
		d.Detail = fmt.Sprintf("PostgreSQL has found %s again by itself: comparing with what %s has now", want, name)
	default:
		d.Detail = fmt.Sprintf("%s leads, and nothing is received from it", name)
	}
	return d
}

// unnamed reports whether it is to be found out that this node's timeline is the one that the leader has made. Who
// streams from the leader knows it. Who streams from another replica has to ask as long as the WAL is there that shows
// it: once its upstream is lost it could not be told from another promotion to the same number, and would be copied.
func unnamed(v View, leader string) bool {
	made, tl := v.Lease.Note.Promotion, v.Server.Branch.End.Timeline
	return made.Timeline == tl && made.Maker() == leader && promotionID(v.Server.Branch.Promotions, tl) == "" &&
		(v.Line.Member != leader || !v.Line.Compared || v.Line.Age > time.Minute)
}

// starved copies a replica anew whose next WAL is gone everywhere: it would lag for ever.
//
// Safety: it is stopped only while another member leads as a primary of this cluster, whose history has all that is
// here, and which can be copied: so this is not the last copy of anything (hazard C10, invariant I16). The old data is
// kept aside.
func starved(v View, c Config, name string) Decision {
	d := Decision{Reason: ReasonWALMissing, Detail: v.Server.Missing, Wake: c.Dynamic.LoopWait}
	switch {
	case c.Dynamic.Pause:
		d.Detail += ": it is copied anew after the pause"
		return d
	case v.Server.NoCopy != "":
		d.Detail += ", and it cannot be copied anew: " + v.Server.NoCopy
		return d
	}
	if ok, why := lineKnown(v, name); !ok {
		d.Wake = time.Second
		return asking(v, d, name, why)
	}
	if d, ok := aheadOfPrimary(v, name); ok {
		return d
	}
	if rel, fork := compareLine(v); rel != cluster.RelationBehind {
		d.Detail = divergence(v, name, rel, fork)
		if rel != cluster.RelationUnknown {
			d.Reason, d.Detail, d.Actions = ReasonDiverged, d.Detail+": PostgreSQL is stopped first", []Action{Stop{}}
			return d
		}
		return awaitHistory(v, d, name)
	}
	d.Detail += ": PostgreSQL is stopped for a new copy"
	return attempt(v, TaskStop, d, Stop{})
}

// promotionTime is how long a new leader's server may take to be promoted before it is asked how far it is.
const promotionTime = 3 * time.Second

// stillPromoting reports whether a new leader has not told yet that its server is promoted. It does so with a renewal,
// which wakes this node.
func stillPromoting(v View, leader string) bool {
	m, ok := v.Cluster.Member(leader)
	return ok && m.Pgregent != "" && m.Role == cluster.RoleReplica && !v.Cluster.Config.StandbyCluster &&
		v.Lease.Held && v.Lease.Holder == leader &&
		v.Lease.LedFor < promotionTime
}

// asking asks the leader for its own account of its WAL. Not while it promotes: each question costs its server a
// process, at the moment when every client waits for it, and the answer would be that it is not promoted yet.
func asking(v View, d Decision, leader, why string) Decision {
	if stillPromoting(v, leader) {
		why, d.Wake = "it is not promoted yet", time.Second
	} else {
		d.Probe = leader
	}
	if why != "" {
		d.Detail += ": " + why
	}
	return d
}

// detach ends the receiver of a replica that may not follow the leader yet. Left alone it would go on trying the old
// upstream, and stream from it without being asked when that comes back with other WAL under the same numbers.
func detach(v View, d Decision, want string) Decision {
	other := v.Server.Upstream != want || mayChange(v, want) || v.Server.Lost || leftLine(v) != ""
	if v.Server.Upstream != "" && other && !v.Server.Streaming {
		d.Actions = append(d.Actions, Follow{})
	}
	return d
}

// mayChange reports whether an upstream may come back with other WAL than it had. That of a primary only grows. Who
// leads a standby cluster may have to rewind to the other cluster, or to copy it, and may be promoted right after that.
func mayChange(v View, upstream string) bool {
	m, _ := v.Cluster.Member(upstream)
	return v.Cluster.Config.StandbyCluster || m.Role != cluster.RolePrimary && m.Role != cluster.RoleDemoted
}

// staysAway reports whether the old upstream was stopped by its own word when the leader took over just now: it comes
// back only after it has compared its WAL with that of the new leader, as this node does meanwhile. Then one change of
// upstream is enough.
func staysAway(v View) bool {
	m, ok := v.Cluster.Member(v.Server.Upstream)
	return ok && m.Pgregent != "" && (m.State == cluster.StateStopping || m.State == cluster.StateStopped) &&
		v.Lease.Held && v.Lease.LedFor < promotionTime
}

// awaitHistory waits until the leader has said more; its answer wakes the loop, so it is not asked again at once.
func awaitHistory(v View, d Decision, name string) Decision {
	d.Detail += ": the two histories cannot be compared yet"
	d.Wake = time.Second
	if v.Line.Age > d.Wake/2 {
		d.Probe = name
	}
	return d
}

// compareLine compares the own WAL with the leader's. A leader that does not hold the lease record is a Patroni member:
// it has no identities to tell, so that only switch points are left to compare, as it does itself.
func compareLine(v View) (cluster.Relation, wal.Position) {
	if mayHaveOtherVersion(v) {
		return cluster.RelationRestored, wal.Position{}
	}
	return cluster.Compare(lines(v))
}

// lines are the two.
func lines(v View) (mine, theirs cluster.Branch) {
	mine, theirs = v.Server.Branch, v.Line.Branch
	if v.Lease.Holder != v.Line.Member || !v.Lease.Held {
		mine.Promotions, theirs.Promotions = nil, nil
	}
	if tl := v.Line.Other; tl != 0 {
		begin, _ := theirs.History.Begin(tl)
		mine.Promotions = []cluster.Promotion{{Timeline: tl, LSN: begin, ID: "here"}}
		theirs.Promotions = []cluster.Promotion{{Timeline: tl, LSN: begin, ID: cluster.RemotePrimary}}
	}
	tip := theirs.History.Tip
	if v.Line.Replica && promotionID(mine.Promotions, tip) != "" && promotionID(theirs.Promotions, tip) == "" {
		// A standby leader names no promotion that another cluster has made, now or later.
		begin, _ := theirs.History.Begin(tip)
		theirs.Promotions = append(slices.Clip(theirs.Promotions),
			cluster.Promotion{Timeline: tip, LSN: begin, ID: cluster.RemotePrimary})
	}
	return mine, theirs
}

func orNobody(name string) string {
	switch name {
	case "":
		return "nobody"
	case "?":
		return "a server that is no member"
	}
	return name
}

// followerSilent leaves a server that is starting up alone, unless it waits for WAL from a server that leads no more.
func followerSilent(v View, c Config, name string) Decision {
	d := Decision{Reason: ReasonStarting, Detail: "PostgreSQL is starting up", Wake: time.Second}
	if !v.Server.Starting {
		d.Reason, d.Detail = ReasonNotAnswering, "PostgreSQL runs and does not answer"
		if v.Server.LockedOut != "" {
			d.Detail = "PostgreSQL rejects the agent's login: " + v.Server.LockedOut
		}
		return d
	}
	want := upstream(v, name)
	if v.Last.Kind == TaskStartReplica && v.Last.Member != want && v.Last.Ago > 5*time.Second {
		d.Detail = fmt.Sprintf("PostgreSQL is starting up and waits for %s, but %s leads: it is started anew",
			orNobody(v.Last.Member), name)
		d.Actions = []Action{Stop{}}
	}
	return d
}

// lineKnown says whether the leader's own account of its WAL is there, fresh, and a primary's.
func lineKnown(v View, name string) (ok bool, why string) {
	l := v.Line
	// said in an earlier epoch, which may have been its own
	earlier := v.Lease.Held && v.Lease.Holder == name && l.Age > v.Lease.LedFor
	switch {
	case l.Member != name || l.Age > lineFresh || earlier:
		return false, "asking it for its timeline"
	case !l.Known:
		return false, "it does not answer: " + l.Problem
	case l.Replica && !v.Cluster.Config.StandbyCluster:
		return false, "it is not promoted yet"
	case l.Replica && behindHere(v) && !abandoned(v, name):
		return false, "it has not received all yet that is here"
	case l.Replica && name == cluster.RemotePrimary && apart(v):
		return false, "it takes no writes, and has other WAL: what is here is replaced by a primary's only"
	case v.Cluster.Initialize.Valid() && l.SystemID != v.Cluster.Initialize.SystemID:
		return false, fmt.Sprintf("it has the system identifier %s, the cluster has %s", l.SystemID,
			v.Cluster.Initialize.SystemID)
	}
	return true, ""
}

// rejoining brings a stopped server back behind the leader: measure its WAL, compare, then start, rewind or clone.
func rejoining(v View, c Config, name string) Decision {
	if v.Server.Incomplete != "" {
		return awaitComplete(v)
	}
	d := Decision{Reason: ReasonRejoining, Detail: fmt.Sprintf("PostgreSQL is stopped and %s leads", name),
		Wake: lookSoon}
	if v.Server.Branch.End.LSN == 0 {
		d.Detail += ": finding out where the local WAL ends"
		if e := v.Tries.of(TaskMeasure); e.Times >= 3 {
			return cloning(v, c, name, "where the local WAL ends cannot be found out: "+e.Failed, false)
		}
		return attempt(v, TaskMeasure, asking(v, d, name, ""), Measure{})
	}
	if ok, why := lineKnown(v, name); !ok {
		return asking(v, d, name, why)
	}
	if d, ok := aheadOfPrimary(v, name); ok {
		return d
	}
	rel, fork := compareLine(v)
	switch rel {
	case cluster.RelationBehind:
		if v.Server.Missing != "" {
			return cloning(v, c, name, v.Server.Missing, false)
		}
		if v.Tries.spoilt(v.Now) { // a new copy heals no full disk, and no missing program
			return cloning(v, c, name, v.Tries.of(TaskStartReplica).Failed, false)
		}
		d.Detail = fmt.Sprintf("starting as a replica of %s at %v", orNobody(upstream(v, name)), v.Server.Branch.End)
		return attempt(v, TaskStartReplica, d, StartReplica{Member: upstream(v, name)})
	case cluster.RelationDiverged:
		d.Reason, d.Detail = ReasonDiverged, divergence(v, name, rel, fork)
		return rewinding(v, c, d, name, Rewind{Member: name, Fork: fork})
	case cluster.RelationOtherPromotion:
		return cloning(v, c, name, divergence(v, name, rel, fork)+", which pg_rewind cannot tell apart", false)
	case cluster.RelationRestored:
		return cloning(v, c, name, divergence(v, name, rel, fork), mayHaveOtherVersion(v))
	}
	return awaitHistory(v, d, name)
}

func divergence(v View, name string, rel cluster.Relation, fork any) string {
	if mayHaveOtherVersion(v) {
		return fmt.Sprintf("timeline %d exists in two versions since a rollback, and %s may have the other one",
			v.Server.Branch.End.Timeline, name)
	}
	switch rel {
	case cluster.RelationRestored:
		return fmt.Sprintf("%s was restored to a point in time, and the local data is not from after that", name)
	case cluster.RelationOtherPromotion:
		return fmt.Sprintf("this node and %s were promoted apart to the same timeline number", name)
	}
	return fmt.Sprintf("the local WAL ends at %v and leaves the history of %s at %v", v.Server.Branch.End, name, fork)
}
