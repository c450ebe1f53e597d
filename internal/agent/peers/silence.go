package peers

import (
	"slices"
	"time"
)

// silence is an interruption of the heartbeats of the leader's agent.
type silence struct {
	leader        string
	lastHeartbeat time.Duration // the time of the heartbeat before it, which identifies it
	// since is when it began. That is later than lastHeartbeat if this member noticed it late: a member that was itself
	// stalled knows nothing about the leader in that time.
	since time.Duration
	ended bool // the agent or PostgreSQL has responded since
}

// silenceRetention is how long a silence is remembered. It covers weekly jobs, such as snapshots of a virtual machine.
const silenceRetention = 7 * 24 * time.Hour

// pastSilence is a silence after which the leader responded again.
type pastSilence struct {
	length  time.Duration
	endedAt time.Duration
}

// silenceHistory holds the silences that are longer than all later ones, oldest first. No other can become the longest.
type silenceHistory []pastSilence

// add records a silence that ends now. Rounding bounds the size of the history.
func (h *silenceHistory) add(length, now time.Duration) {
	length = length.Round(10 * time.Millisecond)
	*h = slices.DeleteFunc(*h, func(s pastSilence) bool { return s.length <= length || now-s.endedAt > silenceRetention })
	*h = append(*h, pastSilence{length: length, endedAt: now})
}

// longest returns the longest silence within silenceRetention, or the zero value.
func (h *silenceHistory) longest(now time.Duration) pastSilence {
	for _, s := range *h {
		if now-s.endedAt <= silenceRetention {
			return s
		}
	}
	return pastSilence{}
}

// noticeSilence records that a heartbeat is overdue, once per interruption.
func (r *LeaseRevoker) noticeSilence() {
	if r.hasNoticedSilence() {
		return
	}
	// A member that runs without delays notices within two intervals.
	last := r.agentHeartbeat.lastAnsweredSentAt
	r.silence = silence{leader: r.monitoredLeader, lastHeartbeat: last, since: max(last, r.Host.Now()-2*r.timing.interval())}
}

func (r *LeaseRevoker) hasNoticedSilence() bool {
	return r.silence.leader == r.monitoredLeader && r.silence.lastHeartbeat == r.agentHeartbeat.lastAnsweredSentAt
}

// endSilence records that a leader has responded. It may have been replaced meanwhile. Such a silence matters most, because
// a higher tolerance would have avoided the failover.
func (r *LeaseRevoker) endSilence(leader string) {
	if r.silence.leader != leader || r.silence.ended {
		return
	}
	now := r.Host.Now()
	r.silence.ended = true
	r.pastSilences.add(now-r.silence.since, now)
}

// LongestSilence returns the longest time in the last seven days for which a leader did not respond to this standby, and
// when it responded again. Both are zero if no heartbeat was overdue.
func (r *LeaseRevoker) LongestSilence() (length time.Duration, endedAt time.Time) {
	now := r.Host.Now()
	s := r.pastSilences.longest(now)
	if s.length == 0 {
		return 0, time.Time{}
	}
	return s.length, r.Host.Date().Add(s.endedAt - now).Round(time.Second)
}
