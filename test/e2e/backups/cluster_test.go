package backups

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/postgres/backup"
	"github.com/pgregent/pgregent/test/internal/initrig"
)

// cluster is a cluster with a directory for its repository.
type cluster struct {
	*initrig.Cluster
	repository string
}

// newCluster returns a healthy cluster of the members pg1, pg2 and so on. Backups are not enabled yet. Each of two members
// may commit alone.
func newCluster(t *testing.T, members int) *cluster {
	t.Helper()
	c := &cluster{Cluster: initrig.New(t)}
	c.repository = filepath.Join(c.RootDir, "repository")
	require.NoError(t, os.Mkdir(c.repository, 0o700))
	var options []string
	if members == 2 {
		options = []string{initrig.CommitAlone}
	}
	c.Init("pg1", options...)
	for i := 2; i <= members; i++ {
		c.Join(fmt.Sprint("pg", i))
	}
	c.AwaitHealthy()
	return c
}

// newClusterWithBackups returns a healthy cluster with a tested backup. Any member may be the leader. options are passed to
// pgregent backup enable.
func newClusterWithBackups(t *testing.T, members int, options ...string) *cluster {
	t.Helper()
	c := newCluster(t, members)
	c.enableBackups(options...)
	return c
}

// enableBackups runs pgregent backup enable, and returns its output.
func (c *cluster) enableBackups(options ...string) string {
	c.T.Helper()
	out := c.run(append([]string{"backup", "enable", c.repository, "--force", "--allow-degraded"}, options...)...)
	c.AwaitHealthy()
	return out
}

// anyMember returns a data member that is running.
func (c *cluster) anyMember() *initrig.Member {
	c.T.Helper()
	for _, m := range c.Members {
		if m.Running() && !m.Witness {
			return m
		}
	}
	c.T.Fatal("no data member is running")
	return nil
}

// run runs pgregent on any member, and requires success.
func (c *cluster) run(args ...string) string {
	c.T.Helper()
	return c.anyMember().Run(args...)
}

// awaitBackups waits until the result of pgregent backup list satisfies a condition, and returns it.
func (c *cluster) awaitBackups(what string, ok func(backup.Status) bool) (status backup.Status) {
	c.T.Helper()
	var out string
	var err error
	reached := initrig.Await(func() bool {
		status = backup.Status{}
		out, err = c.anyMember().Command("backup", "list", "--format", "json")
		return err == nil && json.Unmarshal([]byte(out), &status) == nil && ok(status)
	})
	require.True(c.T, reached, "timed out until %s: %v\n%s", what, err, out)
	return status
}

// awaitIdle waits until the leader has no job left to do at once.
func (c *cluster) awaitIdle() backup.Status {
	c.T.Helper()
	return c.awaitBackups("no job is due", func(s backup.Status) bool { return s.Running == nil && !s.NextBackupAt.IsZero() })
}

// awaitCheck waits until the output of pgregent check contains all of the texts.
func (c *cluster) awaitCheck(texts ...string) {
	c.T.Helper()
	var out string
	reached := initrig.Await(func() bool {
		out, _ = c.anyMember().Command("check", "--format=json")
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
	})
	require.True(c.T, reached, "timed out until check reports %q:\n%s", texts, out)
}
