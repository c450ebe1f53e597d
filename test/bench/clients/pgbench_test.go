package clients

import (
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/embedded"
	"github.com/pgregent/pgregent/test/internal/initrig"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// BenchmarkThroughput runs pgbench -S through the proxy and through HAProxy, which take turns to be first. The target
// applies to the median of the ratios within each pair of runs, which cancels slow changes of the machine's speed.
func BenchmarkThroughput(b *testing.B) {
	c := newCluster(b, rig.NewSwitch(b, 3), "")
	routes := []route{c.startProxy(), c.startHAProxy()}
	c.loadPgbenchTables(routes[0])
	for _, workload := range []struct {
		name string
		args []string
	}{
		{"1 client", []string{"-c", "1"}},
		{"32 clients", []string{"-c", "32", "-j", "2"}},
		{"new connections", []string{"-c", "1", "-C"}},
	} {
		var tps, latency [2][]float64
		var ratios []float64
		for i := range *repetitions {
			for _, r := range []int{i % 2, 1 - i%2} {
				out, err := c.pgbench(routes[r], slices.Concat(workload.args, []string{"-n", "-S", "-T", strconv.Itoa(*runFor)})...)
				require.NoError(b, err, out)
				tps[r] = append(tps[r], parseNumber(b, tpsPattern, out))
				latency[r] = append(latency[r], parseNumber(b, latencyPattern, out))
			}
			ratios = append(ratios, tps[0][i]/tps[1][i])
		}
		for i, r := range routes {
			printFigure(workload.name+": throughput, "+r.name, "tps", tps[i])
			printFigure(workload.name+": average latency, "+r.name, "ms", latency[i])
		}
		printFigure(workload.name+": throughput, proxy / HAProxy", "", ratios)
		// Each client sends its next query as soon as it has a result, so the ratio of the latencies is the inverse.
		atLeast(workload.name+": throughput relative to HAProxy", median(ratios), 0.95)
	}
}

// BenchmarkTransactions runs pgbench on the default cluster and on that of an earlier build, which take turns to be first.
func BenchmarkTransactions(b *testing.B) {
	clusters := newCurrentAndBaseline(b)
	var routes [2]route
	for i, c := range clusters {
		routes[i] = c.startProxy()
		c.loadPgbenchTables(routes[i])
	}
	for _, workload := range []struct {
		name string
		args []string
	}{
		{"read-write", []string{"-c", "8", "-j", "2"}},
		{"read-only", []string{"-c", "8", "-j", "2", "-S"}},
	} {
		var tps [2][]float64
		var ratios []float64
		for i := range *repetitions {
			for _, r := range []int{i % 2, 1 - i%2} {
				out, err := clusters[r].pgbench(routes[r], slices.Concat(workload.args, []string{"-n", "-T", strconv.Itoa(*runFor)})...)
				require.NoError(b, err, out)
				tps[r] = append(tps[r], parseNumber(b, tpsPattern, out))
			}
			ratios = append(ratios, tps[0][i]/tps[1][i])
		}
		for i, name := range buildNames {
			printFigure(workload.name+": throughput, "+name, "tps", tps[i])
		}
		printFigure(workload.name+": throughput, current / baseline", "", ratios)
		atLeast(workload.name+": throughput relative to the baseline", median(ratios), 0.97)
	}
}

// BenchmarkSoak counts the failovers, the pauses of reads and the etcd elections of a cluster at the lowest leader_silence_tolerance
// while pgbench saturates the machine. No fault is injected.
func BenchmarkSoak(b *testing.B) {
	c := newCluster(b, rig.NewSwitch(b, 3), "", lowestTolerance...)
	proxy := c.startProxy()
	c.loadPgbenchTables(proxy)
	firstTerm := c.settledRaftTerm()
	aborted := 0
	get := initrig.PrometheusClient(b, c.Members[0].PKIFile(""))
	suspensions := func() (total float64) {
		for _, m := range c.Members {
			total += parseNumber(b, suspensionsPattern, get(m, "/metrics"))
		}
		return total
	}
	began := time.Now()
	for time.Since(began) < *soakFor {
		// pgbench exits when it loses its connections. Runs of a minute also show the progress.
		seconds := math.Ceil(min(time.Minute, *soakFor-time.Since(began)).Seconds())
		out, err := c.pgbench(proxy, "-n", "-c", "8", "-j", "2", "-T", fmt.Sprint(max(1, seconds)))
		elapsed := time.Since(began).Round(time.Second)
		if err != nil {
			aborted++
			fmt.Printf("%v: %v\n%s", elapsed, err, out)
			c.AwaitHealthy()
			continue
		}
		fmt.Printf("%v: %.0f tps, %.0f pauses so far\n", elapsed, parseNumber(b, tpsPattern, out), suspensions())
	}
	// A new cluster is on timeline 1, and each promotion starts the next.
	atMost("failovers", float64(timeline(b, c.AwaitHealthy())-1), 0)
	atMost("pauses of reads", suspensions(), 0)
	atMost("etcd elections", float64(c.settledRaftTerm()-firstTerm), 0)
	atMost("aborted runs of pgbench", float64(aborted), 0)
}

// settledRaftTerm waits until the raft leadership has left the primary's machine, and returns its term. Every election raises that.
func (c *cluster) settledRaftTerm() (term uint64) {
	ctx := c.b.Context()
	config := etcdConfig(c.AwaitHealthy())
	url := "https://" + config.ConnectAddress
	client, err := embedded.DialURLs(ctx, config, []string{url})
	require.NoError(c.b, err)
	defer func() { _ = client.Close() }()
	rig.Eventually(c.b, initrig.Timeout, "a raft leader on a standby's machine", func() bool {
		status, err := client.Status(ctx, url)
		require.NoError(c.b, err)
		term = status.RaftTerm
		return status.Leader != 0 && status.Leader != status.Header.MemberId
	})
	return term
}

func timeline(b *testing.B, primary *initrig.Member) int64 {
	conn, err := primary.Connect(b.Context())
	require.NoError(b, err)
	defer func() { _ = conn.Close(b.Context()) }()
	var walFile string
	require.NoError(b, conn.QueryRow(b.Context(), "SELECT pg_walfile_name(pg_current_wal_lsn())").Scan(&walFile))
	id, err := strconv.ParseInt(walFile[:8], 16, 64)
	require.NoError(b, err)
	return id
}

// loadPgbenchTables creates about 30 MB of data.
func (c *cluster) loadPgbenchTables(r route) {
	out, err := c.pgbench(r, "-i", "-q", "-s", "2")
	require.NoError(c.b, err, out)
}

func (c *cluster) pgbench(r route, args ...string) (string, error) {
	out, err := c.command(r, append([]string{filepath.Join(c.BinDir, "pgbench")}, args...)...).CombinedOutput()
	return string(out), err
}

var (
	tpsPattern         = regexp.MustCompile(`(?m)^tps = ([0-9.]+)`)
	suspensionsPattern = regexp.MustCompile(`(?m)^pgregent_session_suspensions_total\{.*\} ([0-9]+)`)
	latencyPattern     = regexp.MustCompile(`(?m)^latency average = ([0-9.]+) ms`)
)
