package pgserver

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

// minRateInterval is the shortest time over which the receive rate is measured.
const minRateInterval = time.Second

// receiveRate measures how fast a standby receives WAL.
type receiveRate struct {
	sampledAt      time.Duration
	received       wal.LSN // the receive position at sampledAt; 0 if the server was not streaming
	bytesPerSecond int64
}

func (r *receiveRate) recordObservation(at time.Duration, seen postgres.Status) {
	elapsed := at - r.sampledAt
	switch {
	case !seen.Streaming:
		*r = receiveRate{}
	case r.received == 0 || seen.Received < r.received:
		*r = receiveRate{sampledAt: at, received: seen.Received}
	case elapsed >= minRateInterval:
		rate := float64(seen.Received-r.received) / elapsed.Seconds()
		*r = receiveRate{sampledAt: at, received: seen.Received, bytesPerSecond: int64(rate)}
	}
}

// ReceiveRate returns the bytes of WAL per second that a streaming standby has recently received, or 0.
func (s *Server) ReceiveRate() int64 { return s.receiveRate.bytesPerSecond }
