package api

// Route is the result of testing one way in which clients find the primary, such as a pooler or a DNS name.
type Route struct {
	Name string `json:"name"` // of the callback
	// Error is empty if the route leads to the primary.
	Error  string `json:"error,omitempty"`
	Remedy string `json:"remedy,omitempty"`
	// Unverified means that Error prevented the test, so the route may still work.
	Unverified bool `json:"unverified,omitempty"`
}
