package backups

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// TestCheckShowsBackups follows the verdict from a cluster without backups to one whose repository has become unusable.
func TestCheckShowsBackups(t *testing.T) {
	c := initrig.New(t)
	pg1 := c.Init("pg1", "--set", "acknowledged_findings=[]", "--set", "ttl=60")
	awaitCheck := func(what string, ok func(health.CheckResult) bool) (result health.CheckResult) {
		t.Helper()
		reached := initrig.Await(func() bool {
			out, _ := pg1.Command("check", "--format=json", "--ignore=disk_low,failover_impossible,no_sync_standby")
			result = health.CheckResult{}
			return json.Unmarshal([]byte(out), &result) == nil && ok(result)
		})
		require.True(t, reached, "%s:\n%s", what, result.Text())
		t.Log(result.Text())
		return result
	}

	result := awaitCheck("only no_backups", func(r health.CheckResult) bool { return r.Summary() == "cluster main: no_backups" })
	require.Contains(t, pg1.Run("list"), "no_backups")
	setting := regexp.MustCompile(`edit-config -s '(.*)'`).FindStringSubmatch(result.Findings[0].Remedy)[1]
	pg1.Run("edit-config", "--force", "-s", setting)
	awaitCheck("acknowledged", func(r health.CheckResult) bool { return r.Verdict == health.SeverityOK })
	require.NotContains(t, pg1.Run("list"), "no_backups")

	repository := filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(repository, 0o700))
	pg1.Run("backup", "enable", repository, "--force", "--allow-degraded")
	result = awaitCheck("tested backups", func(r health.CheckResult) bool { return r.Backups != nil && len(r.Findings) == 0 })
	require.Contains(t, result.Backups.Restorable, "restorable from")
	require.Contains(t, result.Backups.LastTest, "recovery time")
	require.Contains(t, pg1.Run("list", "--verbose"), "recovery time")

	require.NoError(t, os.Chmod(repository, 0))
	defer os.Chmod(repository, 0o700)
	c.Exec("CREATE TABLE a (); SELECT pg_switch_wal(); CREATE TABLE b (); SELECT pg_switch_wal()")
	awaitCheck("the time until pg_wal is full", func(r health.CheckResult) bool {
		return slices.ContainsFunc(r.Findings, func(f health.Finding) bool { return strings.Contains(f.Cause, "pg_wal is full in") })
	})
}
