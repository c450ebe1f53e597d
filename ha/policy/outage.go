package policy

import "fmt"

// dcsOutage decides while the DCS is unreachable, which does not mean that the lease is lost. A leader serves until it
// must be fenced, or continues on failsafe grants. A replica keeps running, and is not promoted. A fenced primary is
// restarted read-only.
func dcsOutage(v View, c Config) Decision {
	d := Decision{Reason: ReasonDCSUnreachable, Wake: dcsRetryInterval}
	switch {
	case !v.Store.Known:
		d.Detail = "the store has not answered since this process started: waiting for it"
		return d
	case v.Lease.Open:
		left := v.Lease.Remaining - v.Self.FenceHeadStart
		d.Detail = fmt.Sprintf("the store has been silent for %v: still leading for %v", round(v.Store.SinceRead),
			round(left))
		d.Wake = min(dcsRetryInterval, max(left, 0)/3)
		return d
	}
	d.Detail = fmt.Sprintf("the store has been silent for %v", round(v.Store.SinceRead))
	startable := v.Server.Data == DataReady && v.Server.Incomplete == ""
	if v.Server.Process == ProcessNone && startable && v.LastTask.Kind == TaskFence && !c.Dynamic.Pause {
		d.Detail += ": starting read-only, without an upstream"
		return attempt(v, TaskStartReplica, d, StartReplica{})
	}
	return d
}
