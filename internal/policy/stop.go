package policy

// stop decides while the agent is shutting down: it hands leadership to the best member and stops PostgreSQL. While the
// cluster is paused, it changes nothing.
func stop(v View, c Config) Decision {
	done := Decision{Reason: ReasonStopped, Detail: "shutdown complete"}
	if c.Dynamic.Pause {
		done.Detail = "shutting down; PostgreSQL and the lease are left unchanged because the cluster is paused"
		return done
	}
	running := v.Server.Process == ProcessRunning
	switch {
	case v.Lease.Open && running && (v.Server.Role == RolePrimary || v.Server.StartedAs == RolePrimary):
		return stopLeader(v, c)
	case v.Server.Process == ProcessUnknown: // a server may still be running; Run eventually times out
		d := Decision{Reason: ReasonStopping, Detail: "shutting down; the guard process is not responding", Wake: shortInterval}
		if v.Server.Responsive && v.Server.Role == RoleReplica {
			d = detach(v, d, "") // the old upstream may return with different WAL meanwhile
		}
		return d
	case running:
		return Decision{Reason: ReasonStopping, Detail: "shutting down; stopping PostgreSQL", Actions: []Action{Stop{}},
			Wake: shortInterval}
	case (v.Lease.Open || v.Lease.Unreleased) && !v.Store.Failed && v.Store.Known:
		r := releaseAction(v)
		return Decision{Reason: ReasonReleasing, Detail: "shutting down; releasing the lease to " + nameOrAnyMember(r.Target),
			Actions: []Action{r}, Wake: shortInterval}
	}
	return done
}

func stopLeader(v View, c Config) Decision {
	d := Decision{Reason: ReasonStopping, Detail: "shutting down; choosing a switchover candidate"}
	if !peersFresh(v) && !v.Store.Failed {
		d.PollPeers, d.Wake = true, shortInterval
		return d
	}
	best := bestCandidate(Promotable(v, c))
	if best.Eligible && !best.Connected && v.StoppingFor < connectTimeout {
		d.Detail, d.Wake = "shutting down; waiting for an eligible member to stream from this node", shortInterval
		return d
	}
	target := ""
	if best.Eligible && best.Connected {
		target = best.Name
	}
	d.Detail = "shutting down; switching over to " + nameOrAnyMember(target)
	d.Actions = []Action{Demote{Target: target, Force: true}}
	return d
}
