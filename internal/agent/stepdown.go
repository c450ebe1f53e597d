package agent

import "time"

// stepDown records that this member gave up the lease because its PostgreSQL failed. Without it the member would often
// be the best candidate, acquire the lease again and fail in the same way.
type stepDown struct {
	reason    string
	expiresAt time.Duration
}

// stepDown leaves the lease to other members for one ttl, if any of them is eligible.
func (t *tasks) stepDown(why string) {
	t.lastStepDown = stepDown{reason: why, expiresAt: t.host.Now() + t.config.TTL}
}

// endStepDown is called when a promotion has succeeded after all.
func (t *tasks) endStepDown() { t.lastStepDown = stepDown{} }

// stepDownReason returns why the member has stepped down, or "" if that is over.
func (t *tasks) stepDownReason() string {
	if t.host.Now() >= t.lastStepDown.expiresAt {
		return ""
	}
	return t.lastStepDown.reason
}
