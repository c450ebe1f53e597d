package lifecycle

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/initrig"
)

// BenchmarkDeepCheck compares the whole unthrottled command with pg_checksums on a stopped copy of 1.2 GB, both from the page
// cache. The two running members share this machine, so pg_checksums also runs twice at once. scan-ratio should be at
// least 0.5. Unlike command-ratio, it excludes the time that the command takes on an empty cluster.
func BenchmarkDeepCheck(b *testing.B) {
	c := initrig.New(b)
	pg1 := c.Init("pg1")
	c.Exec("CREATE TABLE big WITH (fillfactor = 10) AS SELECT i, repeat('x', 500) FROM generate_series(1, 150000) i")
	c.Exec("VACUUM (FREEZE, ANALYZE)")
	c.Join("pg2")
	pg3 := c.Join("pg3")
	c.AwaitHealthy()
	stopped := selectText(pg3, "current_setting('data_directory')")
	pg3.Stop()
	tableSize := int64(150000 * 8192)
	deep := func() {
		results := checkResult(pg1, unthrottled...).Verifications
		for _, name := range []string{"pg1", "pg2"} {
			require.Empty(b, results[name].Incomplete)
			require.Empty(b, results[name].Damage)
			require.Greater(b, results[name].Bytes, tableSize)
		}
	}
	checksums := func() {
		done := make(chan error, 2)
		for range cap(done) {
			go func() { done <- exec.Command(filepath.Join(c.BinDir, "pg_checksums"), "--check", stopped).Run() }()
		}
		for range cap(done) {
			require.NoError(b, <-done)
		}
	}
	measure := func(f func()) float64 {
		f() // This fills the page cache.
		began := time.Now()
		f()
		return time.Since(began).Seconds()
	}
	var ours, theirs float64
	for b.Loop() {
		ours += measure(deep)
		theirs += measure(checksums)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ours/float64(b.N), "deep-s")
	b.ReportMetric(theirs/float64(b.N), "pg_checksums-s")
	b.ReportMetric(theirs/ours, "command-ratio")

	c.Exec("DROP TABLE big")
	tableSize = 0
	var fixed float64
	for range b.N {
		fixed += measure(deep)
	}
	b.ReportMetric(fixed/float64(b.N), "empty-s")
	b.ReportMetric(theirs/(ours-fixed), "scan-ratio")
}

// BenchmarkCheck measures pgregent check on three members with 50 databases.
func BenchmarkCheck(b *testing.B) {
	c := initrig.New(b)
	pg1 := c.Init("pg1")
	for i := range 50 {
		c.Exec(fmt.Sprintf("CREATE DATABASE db%d STRATEGY file_copy", i))
	}
	c.Join("pg2")
	c.Join("pg3")
	c.AwaitHealthy()
	awaitCheckOK(pg1)
	for b.Loop() {
		out, err := pg1.Command("check", "--ignore=disk_low")
		require.NoError(b, err, out)
	}
}
