package api

import (
	"time"

	"github.com/pgregent/pgregent/postgres"
)

// PrewarmPath is the endpoint that takes a PrewarmRequest and returns how many of the pages are resident, as a
// postgres.Warmth.
const PrewarmPath = "/prewarm"

// PrewarmRequest asks a standby to load the leader's hot pages.
type PrewarmRequest struct {
	Scope     string  `json:"scope"`
	Leader    string  `json:"leader"`  // the sender
	Seconds   float64 `json:"seconds"` // how long the leader waits for the response
	Throttled bool    `json:"throttled,omitempty"`
	Pages     []byte  `json:"pages"` // the result of feature.Prewarmer.HotPages
}

// Warmth is a standby's latest measurement of how much of the primary's hot set it has in its shared buffers.
type Warmth struct {
	postgres.Warmth
	MeasuredAt time.Time `json:"measured_at"`
}
