package protected

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
)

// The names go to the log, and from there to support bundles.
func TestChangedNamesHaveNoValues(t *testing.T) {
	before := Settings{Parameters: map[string]string{"work_mem": "1MB", "app.removed": "canary"}}
	after := Settings{Parameters: map[string]string{"work_mem": "1MB", "app.added": "canary"}, Backups: &Backups{
		Location: backup.Location{URL: "s3://canary", Key: "canary", Options: map[string]string{"azure-account": "canary"}},
		Policy:   backup.Policy{TestQuery: backup.Query{SQL: "SELECT 'canary'"}},
	}}
	names := changedNames(before, after)
	require.Subset(t, names, []string{"postgresql.parameters.app.added", "postgresql.parameters.app.removed", "backups.url"})
	require.NotContains(t, names, "postgresql.parameters.work_mem")
	require.NotContains(t, strings.Join(names, " "), "canary")
}
