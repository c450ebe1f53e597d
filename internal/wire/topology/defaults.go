package topology

import "time"

// The defaults of proxy.Config, which the command line shows.
const (
	DefaultHold             = 30 * time.Second
	DefaultMaxLag           = 16 << 20
	DefaultReadDrainTimeout = 5 * time.Minute
	// DefaultKeptAddress is where "pgregent proxy" keeps the sessions of local clients.
	DefaultKeptAddress = "127.0.0.1:5431"
)
