package topology

import "time"

// The defaults of proxy.Config, which the command line shows.
const (
	DefaultHold             = 30 * time.Second
	DefaultMaxLag           = 16 << 20
	DefaultReadDrainTimeout = 5 * time.Minute
)
