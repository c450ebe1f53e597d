package pgserver

import (
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// loopStall records that the HA loop did not run for a while, because the agent was stalled or not running.
//
// A WAL receiver reconnects by itself. Meanwhile its upstream may have replaced its WAL under the same timeline number,
// as the leader of a standby cluster does when it is rewound to the remote cluster and promoted again.
type loopStall struct {
	loopHasRun  bool
	lastCycleAt time.Duration // when the loop last ran

	awaitingDCSRead bool          // no read of the DCS has been sent since the stall ended
	endedAt         time.Duration // when it ended
	timelineBefore  wal.Timeline  // of the server before the stall; 0 if unknown
}

// TrackLoopStall is called in every HA cycle, before the server's status is refreshed.
func (s *Server) TrackLoopStall() {
	now := s.host.Now()
	st := &s.loopStall
	if !st.loopHasRun || now-st.lastCycleAt > s.config.LoopWait+time.Second {
		if !st.awaitingDCSRead {
			st.timelineBefore = s.Timeline
		}
		st.awaitingDCSRead = true
		st.endedAt = now
	}
	st.loopHasRun = true
	st.lastCycleAt = now
}

// CheckLineageAfterStall takes in a read of the DCS that was sent at the given time. If the upstream may have
// replaced its WAL during a stall, the replica has to compare its WAL with its upstream's again (invariant I10).
func (s *Server) CheckLineageAfterStall(sent time.Duration, walReplaced bool) {
	s.TrackLoopStall()
	st := &s.loopStall
	if !st.awaitingDCSRead {
		return
	}
	if walReplaced {
		s.UpstreamLost = true
		s.UpstreamLostTimeline = max(s.UpstreamLostTimeline, st.timelineBefore)
	}
	st.awaitingDCSRead = sent < st.endedAt
}
