package policy

import (
	"cmp"
	"fmt"
	"time"
)

const (
	// promotionTimeout is longer than the 5 s after which a hung restore_command is killed. A needless abort costs a few
	// seconds once, because the stopped server stays down until its successor has been promoted.
	promotionTimeout = 7 * time.Second
	// lastResortPromotionTimeout replaces a primary_start_timeout of 0 for a promotion that no other member can take
	// over.
	lastResortPromotionTimeout = 5 * time.Minute
)

// PromotionTimeout returns how long a promotion may go without replay progress before another member gets its chance:
// 7 seconds, or primary_start_timeout if that is shorter and not 0.
func PromotionTimeout(c Config) time.Duration {
	return min(promotionTimeout, cmp.Or(c.Dynamic.PrimaryStartTimeout, promotionTimeout))
}

// abortStalledPromotion aborts a promotion that makes no progress. Replay that advances is never interrupted, however
// long it takes. If no other member can take over, aborting only restarts PostgreSQL, and a single slow WAL record
// would then never finish. That case waits for primary_start_timeout.
//
// Safety: the promotion may still complete at any moment, so the lease is not released here. Fence stops PostgreSQL
// and closes the epoch, and a later decision releases the lease (rule R8).
func abortStalledPromotion(v View, c Config) (Decision, bool) {
	promoting := v.Task.Kind == TaskPromote && v.Lease.Open && v.Server.Role != RolePrimary
	if !promoting || v.Task.StalledFor < PromotionTimeout(c) || c.Dynamic.Pause {
		return Decision{}, false
	}
	const why = "its promotion made no progress and was aborted"
	d := refuseRestartWhileBusy(v, Decision{Reason: ReasonPromoteTimeout, Wake: time.Second,
		Detail: fmt.Sprintf("promotion has made no progress for %v", roundForDisplay(v.Task.StalledFor))})
	overdue := v.Task.StalledFor >= cmp.Or(c.Dynamic.PrimaryStartTimeout, lastResortPromotionTimeout)
	successor, replaceable := replacementLeader(v, c, true)
	// A member whose server is down may be the previous candidate. If it got its turn as quickly, members whose promotions are
	// merely slow would keep interrupting each other.
	p, _ := PeerByName(v, successor)
	isTooEarly := !p.Running && v.Task.StalledFor < max(c.Dynamic.TTL, 2*promotionTimeout)
	switch {
	case v.Stopping || overdue:
		d.Detail += "; stopping PostgreSQL"
	case !PeersPolledRecently(v):
		d.PollPeers = true
		return d, true
	case replaceable && isTooEarly:
		d.Detail += "; still waiting, because PostgreSQL is not running on " + successor
		return d, true
	case replaceable && !v.Store.Failed:
		d.Detail += "; stopping PostgreSQL so that " + successor + " can take over"
	default:
		d.Detail += "; no other member can take over, waiting for primary_start_timeout"
		return d, true
	}
	d.Actions = append(d.Actions, Fence{Why: d.Detail, StepDown: why})
	return d, true
}
