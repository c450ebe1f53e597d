package pgserver

import (
	"time"

	"github.com/pgregent/pgregent/postgres/wal"
)

// stall records that the HA loop did not run for a while, because the agent was stalled or not running.
//
// A WAL receiver reconnects by itself. Meanwhile its upstream may have replaced its WAL under the same timeline number,
// as the leader of a standby cluster does when it is rewound to the remote cluster and promoted again.
type stall struct {
	started   bool
	lastCycle time.Duration // when the loop last ran

	pending  bool          // no read of the DCS has been sent since the stall ended
	ended    time.Duration // when it ended
	timeline wal.Timeline  // of the server before the stall; 0 if unknown
}

// TrackStall is called in every HA cycle, before the server's status is refreshed.
func (s *Server) TrackStall() {
	now := s.host.Now()
	st := &s.stall
	if !st.started || now-st.lastCycle > s.config.LoopWait+time.Second {
		if !st.pending {
			st.timeline = s.Timeline
		}
		st.pending = true
		st.ended = now
	}
	st.started = true
	st.lastCycle = now
}

// CheckLineageAfterStall takes in a read of the DCS that was sent at the given time. If the upstream may have
// replaced its WAL during a stall, the replica has to compare its WAL with its upstream's again (invariant I10).
func (s *Server) CheckLineageAfterStall(sent time.Duration, walReplaced bool) {
	s.TrackStall()
	st := &s.stall
	if !st.pending {
		return
	}
	if walReplaced {
		s.UpstreamLost = true
		s.UpstreamLostOn = max(s.UpstreamLostOn, st.timeline)
	}
	st.pending = sent < st.ended
}
