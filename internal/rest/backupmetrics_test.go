package rest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
)

func TestBackupMetrics(t *testing.T) {
	status := backup.Status{
		Backups: []backup.Entry{{Backup: backup.Backup{StoppedAt: time.Unix(100, 0)}},
			{Backup: backup.Backup{StoppedAt: time.Unix(200, 0)}, Unusable: "abandoned"}},
		Ranges: []backup.Range{{From: time.Unix(100, 0), To: time.Unix(150, 0)},
			{From: time.Unix(200, 0), To: time.Unix(300, 0), Timeline: 2}},
		LastTest: &backup.Test{RecoveryTime: time.Minute, Failures: []string{"corrupt index"}},
		Policy:   backup.Policy{TestQuery: backup.Query{SQL: "SELECT 'secret'"}},
	}
	r := &Report{Scope: "s", Name: "n", IsLeader: true, Backups: func() backup.Status { return status }}
	r.Cluster.Backups.LastTest = &backup.Test{} // a forged key
	r.Server.Control.WALSegmentSize = 16
	r.Server.Archived, r.Server.Current = 32, 70
	text := string(renderMetrics(r, time.Now()))
	for name, value := range map[string]string{"archive_pending_bytes": "32", "backup_last_timestamp_seconds": "100",
		"backup_restorable_to_timestamp_seconds": "150", "backup_test_passed": "0"} {
		require.Contains(t, text, "pgregent_"+name+`{scope="s",name="n"} `+value+"\n")
	}
	require.NotContains(t, text, "pgregent_backup_recovery_seconds")
	require.Zero(t, NewDiagnostics(r).Backups.Policy.TestQuery)

	status.Fault = backup.FaultUnreachable
	status = status.AsUnconfirmed()
	text = string(renderMetrics(r, time.Now()))
	require.Contains(t, text, `pgregent_backup_repository_fault{scope="s",name="n",fault="unreachable"} 1`)
	require.NotRegexp(t, "pgregent_backup_(last|restorable|test)_", text)

	r.IsLeader = false
	require.NotContains(t, string(renderMetrics(r, time.Now())), "pgregent_backup_")
}
