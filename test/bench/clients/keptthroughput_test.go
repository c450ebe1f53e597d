package clients

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// rival is a route whose throughput the kept address must reach, multiplied by target.
type rival struct {
	route
	target float64
}

// BenchmarkKeptSelect runs pgbench -S through the kept address, through the forwarding proxy with TLS, and through the pool of an
// earlier build. All lead to the same cluster, and encrypt the traffic to it.
func BenchmarkKeptSelect(b *testing.B) {
	c := newCluster(b, rig.NewSwitch(b, 3), "")
	own := c.startKeptProxy()
	rivals := []rival{{c.startProxy(), 0.9}}
	if baselineHasPool(b) {
		rivals = append(rivals, rival{c.startBaselinePool(), 1.2})
	}
	c.loadPgbenchTables(own)
	for _, workload := range []struct {
		name string
		args []string
	}{
		{"1 client", []string{"-c", "1"}},
		{"20 clients", []string{"-c", "20", "-j", "2"}}, // The pool has 20 server connections, so no client waits for one.
	} {
		compareThroughput(workload.name, "tps", own, rivals, func(r route) float64 {
			out, err := c.pgbench(r, slices.Concat(workload.args, []string{"-n", "-S", "-T", strconv.Itoa(*runFor)})...)
			require.NoError(b, err, out)
			return parseNumber(b, tpsPattern, out)
		})
	}
}

// The data of BenchmarkKeptCopy. PostgreSQL sends each row in a message of its own, so short rows cost a proxy that follows the
// messages more than long ones.
const (
	copyRows     = 1_000_000
	copyRowBytes = 100
)

// BenchmarkKeptCopy runs COPY in both directions with psql, through the kept address and through the forwarding proxy with TLS. The
// table is unlogged, because WAL and replication would otherwise hide the cost of the route.
func BenchmarkKeptCopy(b *testing.B) {
	c := newCluster(b, rig.NewSwitch(b, 3), "")
	own := c.startKeptProxy()
	rivals := []rival{{c.startProxy(), 0.9}}
	file := c.writeFile("rows", strings.Repeat("1\t"+strings.Repeat("x", copyRowBytes-len("1\t\n"))+"\n", copyRows))
	psql := func(r route, args ...string) string {
		out, err := c.command(r, append([]string{filepath.Join(c.BinDir, "psql"), "-X", "-v", "ON_ERROR_STOP=1"}, args...)...).CombinedOutput()
		require.NoError(b, err, "%s", out)
		return string(out)
	}
	megabytesPerSecond := func(r route, command string) float64 {
		out := psql(r, "-c", `\timing on`, "-c", command)
		require.Contains(b, out, fmt.Sprintf("COPY %d\n", copyRows))
		return copyRows * copyRowBytes / 1e6 / (parseNumber(b, timingPattern, out) / 1000)
	}

	psql(own, "-c", "CREATE UNLOGGED TABLE bulk (n int, filler text) WITH (autovacuum_enabled = off)")
	compareThroughput("COPY FROM", "MB/s", own, rivals, func(r route) float64 {
		psql(r, "-c", "TRUNCATE bulk")
		return megabytesPerSecond(r, fmt.Sprintf(`\copy bulk FROM '%s'`, file))
	})
	psql(own, "-c", "VACUUM bulk") // The first reader would otherwise set the hint bits.
	compareThroughput("COPY TO", "MB/s", own, rivals, func(r route) float64 { return megabytesPerSecond(r, `\copy bulk TO '/dev/null'`) })
}

var timingPattern = regexp.MustCompile(`(?m)^Time: ([0-9.]+) ms`)

// compareThroughput measures the kept address and its rivals, which take turns to be first. Each target applies to the median of
// the ratios within a round, which cancels slow changes of the machine's speed.
func compareThroughput(workload, unit string, own route, rivals []rival, measure func(route) float64) {
	routes := []route{own}
	for _, r := range rivals {
		routes = append(routes, r.route)
	}
	results := make([][]float64, len(routes))
	for round := range repetitionsOr(5) {
		for i := range routes {
			r := (round + i) % len(routes)
			results[r] = append(results[r], measure(routes[r]))
		}
	}

	for i, r := range routes {
		printFigure(workload+": throughput, "+r.name, unit, results[i])
	}
	for i, r := range rivals {
		var ratios []float64
		for round, theirs := range results[i+1] {
			ratios = append(ratios, results[0][round]/theirs)
		}
		printFigure(workload+": throughput, "+own.name+" / "+r.name, "", ratios)
		atLeast(workload+": throughput relative to the "+r.name, median(ratios), r.target)
	}
}
