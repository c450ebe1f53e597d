package e2e

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// TestPrewarm checks with pg_buffercache that a switchover under a write load lands on a warm cache, and that
// continuous prewarming then warms the former primary and reports its warmth.
func TestPrewarm(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 2, BootstrapDCS: fastConfig, Parameters: []string{`autovacuum: "off"`}})
	old, candidate := c.Nodes[0], c.Nodes[1]
	old.Start()
	rig.Eventually(t, time.Minute, "the first member is the primary", old.IsPrimary)
	// The table and its index have about 900 pages together, and the server has 2,048 buffers.
	runSQL(t, openSession(t, old, ""), `CREATE TABLE hot (filler text PRIMARY KEY) WITH (fillfactor = 10);
		INSERT INTO hot SELECT repeat(md5(i::text), 16) FROM generate_series(1, 800) i;
		CREATE TABLE counter AS SELECT 0 AS n`)
	runSQL(t, openSession(t, old, "dbname=template1"), "CREATE EXTENSION pg_buffercache") // only for the checks
	var hotFiles []uint32
	var hotPages int
	require.NoError(t, openSession(t, old, "").QueryRow(t.Context(), `SELECT array_agg(relfilenode),
		sum(pg_relation_size(oid))::int / 8192 FROM pg_class WHERE relname IN ('hot', 'hot_pkey')`).Scan(&hotFiles, &hotPages))
	residentShare := func(d *rig.Node) float64 {
		var pages int
		require.NoError(t, openSession(t, d, "dbname=template1").QueryRow(t.Context(),
			"SELECT count(*) FROM pg_buffercache WHERE relfilenode = ANY($1) AND relforknumber = 0", hotFiles).Scan(&pages))
		t.Logf("%s has %d of %d hot pages", d.Name, pages, hotPages)
		return float64(pages) / float64(hotPages)
	}
	list := func() string { return unwrap(run(t, "list", "-c", old.ConfigFile, "--verbose")) }

	candidate.Start()
	c.AwaitReady()
	require.Less(t, residentShare(candidate), 0.1)
	require.Contains(t, list(), "Cache warmth: "+candidate.Name+" unknown")

	startLoad(c, 1, "UPDATE counter SET n = n + 1") // Replay of its page pruning conflicts with every snapshot.
	code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q,"candidate":%q}`, old.Name, candidate.Name))
	require.Equal(t, http.StatusOK, code, text)
	require.GreaterOrEqual(t, residentShare(candidate), 0.9, old.LogTail())
	awaitSQL(t, openSession(t, candidate, ""), "NOT EXISTS (SELECT FROM pg_proc WHERE proname LIKE 'pgregent%')")

	c.AwaitReady()
	require.Less(t, residentShare(old), 0.1)
	patch(t, candidate, `{"prewarm":"continuous"}`)
	metric := regexp.MustCompile(`(?m)^pgregent_cache_warmth_ratio\{.*\} (1|0\.9\d*)$`)
	rig.Eventually(t, 3*time.Minute, "the standby reports a warm cache", func() bool {
		response, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", old.APIPort))
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		return err == nil && metric.Match(body)
	})
	require.GreaterOrEqual(t, residentShare(old), 0.9)
	require.Regexp(t, `Cache warmth: `+old.Name+` (9\d|100)%`, list())
}
