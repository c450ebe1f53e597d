package backrest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
	"github.com/pgregent/pgregent/postgres/wal"
)

func TestAbandonedBackups(t *testing.T) {
	stanza, err := ParseInfo([]byte(`[{"db": [{"id": 1, "repo-key": 1, "system-id": 7000000000000000001}], "backup": [
		{"label": "old", "database": {"id": 1, "repo-key": 1}, "archive": {"stop": "000000010000000000000002"}},
		{"label": "before", "database": {"id": 1, "repo-key": 1}, "archive": {"stop": "000000010000000000000002"}, "lsn": {"stop": "0/2000100"}},
		{"label": "across", "database": {"id": 1, "repo-key": 1}, "archive": {"stop": "000000010000000000000005"}, "lsn": {"stop": "0/5000100"}},
		{"label": "across_D", "database": {"id": 1, "repo-key": 1}, "archive": {"stop": "000000020000000000000006"}, "lsn": {"stop": "0/6000100"}},
		{"label": "after", "database": {"id": 1, "repo-key": 1}, "archive": {"stop": "000000020000000000000007"}, "lsn": {"stop": "0/7000100"}}]}]`))
	require.NoError(t, err)
	source := postgres.TimelineInfo{SystemID: "7000000000000000001",
		History: wal.History{Tip: 2, Switches: []wal.Switch{{Timeline: 1, LSN: 0x4000000}}}}
	var abandoned []string
	for _, b := range stanza.Backups {
		require.False(t, isAbandoned(stanza, b, postgres.TimelineInfo{}))
		if isAbandoned(stanza, b, source) {
			abandoned = append(abandoned, b.Label)
		}
	}
	require.Equal(t, []string{"across", "across_D"}, abandoned)
}
