package config

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
)

func TestMisreadTagsAreNamed(t *testing.T) {
	for _, text := range []string{`{"nofailover": "false"}`, `{"nostream": "maybe"}`, `{"failover_priority": "high"}`,
		`{"replicatefrom": 1}`, `{"no_failover": true}`} {
		require.Len(t, tagWarnings(tagsOf(t, text)), 1, text)
	}
	valid := `{"nofailover": false, "nosync": "true", "failover_priority": 2, "replicatefrom": "a", "zone": "east", "version": 3}`
	require.Empty(t, tagWarnings(tagsOf(t, valid)))
}

func tagsOf(t *testing.T, text string) map[string]any {
	t.Helper()
	m, err := pyvalue.ParseJSONObject([]byte(text))
	require.NoError(t, err)
	return m
}
