package peers

import (
	"time"

	"github.com/pgregent/pgregent/internal/wire/api"
)

// heartbeatTiming derives the timing of heartbeats from leader_silence_tolerance.
type heartbeatTiming struct {
	// tolerance is the least time without a response after which the leader's machine counts as failed.
	tolerance time.Duration
}

// interval returns the time between two heartbeats.
func (t heartbeatTiming) interval() time.Duration { return api.HeartbeatInterval(t.tolerance) }

// overdueAfter returns the time since the last heartbeat at which the next one is overdue.
func (t heartbeatTiming) overdueAfter() time.Duration { return t.interval() * 3 / 2 }

// checkInterval returns the time between two checks while a heartbeat is overdue.
func (t heartbeatTiming) checkInterval() time.Duration {
	return min(t.interval()/4, overdueCheckInterval)
}

// timeout returns how long a request or a stream may wait for the leader. If that were less than the tolerance, a leader
// that responds within the tolerance could count as failed.
func (t heartbeatTiming) timeout() time.Duration { return max(t.tolerance, maxResponseTime) }

// agentDownAfter returns the time without a response after which the leader's agent counts as down, or as serving no
// REST API.
func (t heartbeatTiming) agentDownAfter() time.Duration { return max(2*t.tolerance, 3*time.Second) }

const (
	overdueCheckInterval = 50 * time.Millisecond // the upper limit of heartbeatTiming.checkInterval

	// A slow machine counts as failed only after responseTimeMultiplier times its slowest recent response time.
	responseTimeMultiplier = 3
	maxResponseTime        = time.Second            // longer response times count as this
	assumedResponseTime    = 300 * time.Millisecond // of a new leader, but at most half the tolerance
	slowestResponseDecay   = 0.99                   // factor applied to the slowest response time with each response

	// refusedTolerance limits the tolerance if both ports refuse connections, which rules out slowness.
	refusedTolerance = 300 * time.Millisecond

	// postgresPollInterval is the time between two polls of the leader's PostgreSQL while its agent is down. Each poll
	// costs the server a process.
	postgresPollInterval = time.Second
)
