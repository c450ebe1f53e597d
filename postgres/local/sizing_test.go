package local

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres"
)

//make:test
func TestCompareSizing(t *testing.T) {
	for want, configured := range map[string]postgres.Sizing{
		"":                  {Memory: 110, PostgresMemory: 10},
		"memory":            {Memory: 50, Disk: 1000},
		"postgresql_memory": {Memory: 100, PostgresMemory: 200},
		"disk":              {Memory: 100, Disk: 2000},
	} {
		var got string
		for _, p := range compareSizing(configured, postgres.Sizing{Memory: 100, Disk: 1000}) {
			got += p.Subject
		}
		require.Equal(t, want, got)
	}
}
