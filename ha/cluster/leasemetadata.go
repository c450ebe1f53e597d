package cluster

import (
	"encoding/json"
	"fmt"
)

// ParseNote decodes lease metadata. Empty input yields the zero value, and unknown fields are ignored. Malformed input
// yields an error and never a partial result, because a missing promotion ID could make two promotions look identical.
func ParseNote(b []byte) (Note, error) {
	var n Note
	if len(b) == 0 {
		return n, nil
	}
	if err := json.Unmarshal(b, &n); err != nil {
		return Note{}, fmt.Errorf("cluster: the lease note cannot be read: %w", err)
	}
	return n, nil
}
