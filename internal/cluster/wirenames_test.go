package cluster

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Members of different builds read and rewrite each other's keys, so the JSON names must not follow the Go names.
func TestWireNames(t *testing.T) {
	const metadata = `{"follows":true,"outside":[{"timeline":2,"lsn":"0/3000000","id":""}]}`
	m, err := ParseLeaseMetadata([]byte(metadata))
	require.NoError(t, err)
	require.Equal(t, LeaseMetadata{StandbyLeader: true, RemotePromotions: []Promotion{{Timeline: 2, LSN: 0x3000000}}}, m)
	encoded, err := json.Marshal(m)
	require.NoError(t, err)
	require.Contains(t, string(encoded), `"follows":true,"outside":[{"timeline":2,`)

	const member = `{"no_vote":true,"unwaited":true,"unreached":{"b":"timeout"},` +
		`"outside":{"end":"0/3000000","replica":true,"silent":"2026-05-04T03:02:01Z"}}`
	a := Decode([]Item{{Key: MembersPrefix + "a", Value: []byte(member)}}).Members[0]
	require.True(t, a.AsyncCommit)
	require.Equal(t, RemoteStatus{End: 0x3000000, Replica: true, UnreachableSince: time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)},
		a.Remote)
	require.Contains(t, string(EncodeMember(a)), member[1:len(member)-1])
}
