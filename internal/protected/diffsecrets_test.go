package protected

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
)

// The diff goes to the log, and from there to support bundles.
func TestDiffHidesBackupSecrets(t *testing.T) {
	diff := strings.Join(Diff(Settings{}, Settings{Backups: &Backups{
		Location: backup.Location{URL: "s3://bucket", Key: "canary", Options: map[string]string{"azure-account": "canary"}},
		Policy:   backup.Policy{TestQuery: backup.Query{SQL: "SELECT 'canary'"}},
	}}), "\n")
	require.Contains(t, diff, "s3://bucket")
	require.Contains(t, diff, "test_query")
	require.NotContains(t, diff, "canary")
}
