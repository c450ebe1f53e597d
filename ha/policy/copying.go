package policy

import (
	"fmt"
	"time"

	"github.com/pgregent/pgregent/ha/cluster"
)

// rewinding rewinds where that can help, and clones otherwise.
func rewinding(v View, c Config, d Decision, name string, a Rewind) Decision {
	if wait, ok := awaitSource(v, name, d.Detail); ok {
		return wait
	}
	m, _ := v.Cluster.Member(name)
	if v.Cluster.Config.Remote.Host != "" { // the leader is a replica itself, which can only be copied
		a.Member, m.CheckpointAfterPromo = cluster.RemotePrimary, true
		if name != cluster.RemotePrimary && m.ReplicationState != cluster.ReplicationStreaming {
			// What was compared with is not the source's WAL yet: the leader may have to leave its own for it.
			b := v.Server.Branch
			newer := leftNote(knownNote(v), b.History, b.End, b.Promotions, "") == "" // than what the leader has
			if !newer && idle(v) > max(15*time.Second, 3*c.Dynamic.LoopWait) {
				return cloning(v, c, name, d.Detail+"; "+name+" receives nothing from the other cluster", true)
			}
			d.Detail += "; waiting until that receives from the other cluster"
			return d
		}
	}
	switch {
	case v.Server.Alone:
		return cloning(v, c, name, d.Detail+"; PostgreSQL has received from there by itself, which pg_rewind cannot undo", false)
	case !v.Self.CanRewind:
		return cloning(v, c, name, d.Detail+"; pg_rewind is not possible (use_pg_rewind, and checksums or wal_log_hints)", false)
	case v.Last.Kind == TaskRewind && v.Last.Failed != "" && (v.Last.Impossible || v.Last.Times >= 2):
		return cloning(v, c, name, "pg_rewind failed: "+v.Last.Failed, false)
	case v.Last.Kind == TaskRewind && v.Last.Member == a.Member && v.Last.Failed == "" && v.Last.Ago < time.Minute:
		return cloning(v, c, name, "pg_rewind saw nothing to do, and "+d.Detail, false)
	case !m.CheckpointAfterPromo:
		// Its control file still shows the timeline before the promotion (hazard B11).
		d.Detail += "; waiting for its checkpoint before the rewind"
		return d
	}
	return attempt(v, TaskRewind, d, a)
}

// idle is how long this node has known the leader, and has done nothing.
func idle(v View) time.Duration {
	if v.Last.Kind == TaskNone {
		return v.Lease.LedFor
	}
	return min(v.Lease.LedFor, v.Last.Ago)
}

// cloning makes a new copy of the leader. What is in the directory is renamed aside, and nothing begins before the
// leader has answered, because this may be the last copy (hazard C10, invariant I16).
func cloning(v View, c Config, name, why string, fromLeader bool) Decision {
	d := Decision{Reason: ReasonCloning, Detail: why + "; waiting for " + name, Wake: lookSoon}
	if ok, reason := lineKnown(v, name); !ok {
		d.Probe, d.Detail = name, why+"; "+name+": "+reason
		if v.Line.Member == name && !v.Line.Known {
			d.Wake = time.Second
		}
		return d
	}
	source := name
	// As long as the key `sync` says that this member has every commit, it is not to come back with those of a replica.
	fromLeader = fromLeader || v.Cluster.Sync.Votes(v.Self.Name)
	for _, m := range v.Cluster.Members {
		if !fromLeader && name != cluster.RemotePrimary && m.Tags.CloneFrom() && !m.Incomplete &&
			m.Name != v.Self.Name && m.Name != name &&
			m.State == cluster.StateRunning && m.ReplicationState == cluster.ReplicationStreaming {
			source = m.Name
			break
		}
	}
	if v.Last.Kind == TaskClone && v.Last.Failed != "" && v.Last.Member != name {
		source = name // the other source failed
	}
	if wait, ok := awaitSource(v, source, why); ok {
		return wait
	}
	d.Detail = fmt.Sprintf("%s; copying %s", why, source)
	// Data that does not start, or whose next WAL is nowhere, may have come from a backup: not again from there.
	plain := fromLeader || v.Server.Missing != "" || v.Tries.of(TaskStartReplica).Damaged
	return attempt(v, TaskClone, d, Clone{Member: source, Plain: plain})
}
