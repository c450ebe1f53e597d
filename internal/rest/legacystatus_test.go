package rest

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/lease"
)

// legacyElectionFields are the renamed election inputs, as older builds read and write them.
const legacyElectionFields = `"unfit":"its disk is full","yields":true,"store_age":-1,"reading_wal":true,` +
	`"barred":{"epoch":3,"counter":7},"misses_leader":true`

func electionStatus() *PgregentStatus {
	return &PgregentStatus{
		Ineligible:        "its disk is full",
		LastResort:        true,
		DCSAge:            -1,
		ReplayingLocalWAL: true,
		DisconnectedFrom:  lease.Stamp{Epoch: 3, Counter: 7},
		LeaderUnreachable: true,
	}
}

func TestStatusOfOlderMemberIsRead(t *testing.T) {
	got, err := parseStatus([]byte(`{"state":"running","role":"replica","pgregent":{` + legacyElectionFields + `,
		"leader_heard":"2026-05-04T03:02:01Z","fence":{"rungs":["deadline"],"bounded":true},
		"failsafe":{"list":["a","b","c"],"promises":2,"votes":2,"promised_to":"a"}}}`))
	require.NoError(t, err)

	want := electionStatus()
	want.LeaderLastSeen = time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)
	want.Fence = Fence{Mechanisms: []string{"deadline"}, Bounded: true}
	want.Failsafe = &FailsafeStatus{List: []string{"a", "b", "c"}, Grants: 2, Votes: 2, GrantedTo: "a"}
	require.Equal(t, want, got.Pgregent)
}

func TestStatusIsReadableByOlderMember(t *testing.T) {
	body, err := json.Marshal(statusJSON{Pgregent: newPgregentJSON(electionStatus())})
	require.NoError(t, err)
	var written struct{ Pgregent map[string]any }
	require.NoError(t, json.Unmarshal(body, &written))

	var want map[string]any
	require.NoError(t, json.Unmarshal([]byte("{"+legacyElectionFields+"}"), &want))
	for name, value := range want {
		require.Equal(t, value, written.Pgregent[name], name)
	}
}

// The current names are sufficient, so that a later build can stop writing the former ones.
func TestStatusWithoutLegacyNamesIsRead(t *testing.T) {
	body, err := json.Marshal(map[string]any{"pgregent": electionStatus()})
	require.NoError(t, err)
	got, err := parseStatus(body)
	require.NoError(t, err)
	require.Equal(t, electionStatus(), got.Pgregent)
}
