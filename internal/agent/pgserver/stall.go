package pgserver

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// loopStall records that the HA loop did not run for a while, because the agent was stalled or not running, or
// because the loop was waiting for the DCS.
//
// A WAL receiver reconnects by itself. Meanwhile its upstream may have replaced its WAL under the same timeline number,
// as the leader of a standby cluster does when it is rewound to the remote cluster and promoted again.
type loopStall struct {
	loopHasRun  bool
	lastCycleAt time.Duration // when the loop last ran
	// receiverDownAt is when the WAL receiver was first observed to be disconnected after lastCycleAt, or 0.
	receiverDownAt time.Duration

	awaitingDCSRead bool          // no read of the DCS has been sent since the stall ended
	endedAt         time.Duration // when the stall ended
}

// loopStallThreshold is how long the loop may take to notice a disconnected WAL receiver. A later cycle may find that
// it has already reconnected.
const loopStallThreshold = time.Second

// recordObservation takes in a status that the observer has obtained, whether or not an HA cycle will see it.
func (st *loopStall) recordObservation(now time.Duration, seen postgres.Status) {
	disconnected := seen.Responding && seen.Role == postgres.RoleReplica && seen.FollowsHost != "" && !seen.Streaming
	if disconnected && st.receiverDownAt == 0 {
		st.receiverDownAt = now
	}
}

// TrackLoopStall is called in every HA cycle, before the server's status is refreshed.
func (s *Server) TrackLoopStall() {
	now := s.Host.Now()
	st := &s.loopStall
	missedDisconnect := st.receiverDownAt != 0 && now-st.receiverDownAt > loopStallThreshold
	if !st.loopHasRun || now-st.lastCycleAt > s.config.LoopWait+time.Second || missedDisconnect {
		st.awaitingDCSRead = true
		st.endedAt = now
	}
	st.loopHasRun = true
	st.lastCycleAt = now
	st.receiverDownAt = 0
}

// RequireWALCheckAfterStall processes a DCS read that was sent at the given time. If the upstream may have replaced its
// WAL while the HA loop was stalled, the replica must compare its WAL with the upstream's again. It could otherwise
// stream WAL that does not continue its own (invariant I10).
func (s *Server) RequireWALCheckAfterStall(sent time.Duration, walReplaced bool) {
	s.TrackLoopStall()
	st := &s.loopStall
	if !st.awaitingDCSRead {
		return
	}
	if walReplaced {
		s.UpstreamLost = true
	}
	st.awaitingDCSRead = sent < st.endedAt
}
