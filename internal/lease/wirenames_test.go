package lease_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/lease"
)

// Other builds read the lease record and the voter state, so the JSON names must not follow the Go names.
func TestWireNames(t *testing.T) {
	const record = `{"epoch":3,"holder":"a","nonce":"n","counter":7,"ttl":8,"session":"s","endless":true,"state":"held",
		"note":{"target":"b"}}`
	r, err := lease.ParseRecord([]byte(record))
	require.NoError(t, err)
	require.True(t, r.Paused)
	encoded, err := json.Marshal(r)
	require.NoError(t, err)
	require.JSONEq(t, record, string(encoded))

	const voter = `{"boot":"x","joined":true,"promise":{"to":"a","nonce":"n","ttl":8,"given":1,"until":2},
		"barred":{"epoch":3,"counter":7}}`
	var s lease.VoterState
	require.NoError(t, json.Unmarshal([]byte(voter), &s))
	require.Equal(t, "a", s.Grant.To)
	require.Equal(t, lease.Stamp{Epoch: 3, Counter: 7}, s.Disconnected)
	encoded, err = json.Marshal(s)
	require.NoError(t, err)
	require.JSONEq(t, voter, string(encoded))
}
