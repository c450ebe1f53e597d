package agent

import "time"

// stepDownRecord records that this member gave up the lease because its PostgreSQL failed. Without it the member would
// often be the best candidate, acquire the lease again and fail in the same way.
type stepDownRecord struct {
	reason    string
	expiresAt time.Duration
}

// recordStepDown leaves the lease to other members for one ttl, if any of them is eligible.
func (t *tasks) recordStepDown(why string) {
	t.lastStepDown = stepDownRecord{reason: why, expiresAt: t.Host.Now() + t.config.TTL}
}

// clearStepDown is called when a promotion has succeeded after all.
func (t *tasks) clearStepDown() { t.lastStepDown = stepDownRecord{} }

// stepDownReason returns why the member has stepped down, or "" if that is over.
func (t *tasks) stepDownReason() string {
	if t.Host.Now() >= t.lastStepDown.expiresAt {
		return ""
	}
	return t.lastStepDown.reason
}
