// Command pgregent-scale estimates how many clusters one etcd server can support. It runs many three-member clusters in
// one process, with the real HA loop and DCS client but simulated PostgreSQL, against a real etcd server. It reports
// the load per cluster on etcd and on this process, and the delay of the HA loops.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/dcs/etcd"
	"github.com/pgregent/pgregent/test/internal/lab"
)

func main() {
	sizes := flag.String("clusters", "10,50,200", "comma-separated cluster counts, one run each")
	during := flag.Duration("for", time.Minute, "duration of each run")
	ttl := flag.Int("ttl", 30, "ttl in seconds")
	loopWait := flag.Int("loop-wait", 10, "loop_wait in seconds")
	retry := flag.Int("retry-timeout", 10, "retry_timeout in seconds")
	dir := flag.String("dir", os.TempDir(), "`directory` for the data; its disk affects etcd")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	times := map[string]any{"ttl": *ttl, "loop_wait": *loopWait, "retry_timeout": *retry}
	if err := run(ctx, *sizes, *dir, *during, times); err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, sizes, dir string, during time.Duration, times map[string]any) error {
	fmt.Printf("%s, %s; load average before: %.2f; ttl %v, loop_wait %v, retry_timeout %v\n",
		lab.DescribeMachine(runtime.NumCPU()), time.Now().Format("2006-01-02"), lab.LoadAverage(), times["ttl"],
		times["loop_wait"],
		times["retry_timeout"])
	var last *result
	for word := range strings.SplitSeq(sizes, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n < 1 {
			return fmt.Errorf("-clusters: %q is not a valid count", word)
		}
		if last, err = runOnce(ctx, dir, n, during, times); err != nil {
			return err
		}
		last.print()
	}
	last.printCapacityEstimate()
	return nil
}

// result holds the measurements of one run.
type result struct {
	clusters                                                           int
	healthyAfter, duration                                             time.Duration
	requestsPerSec, commitsPerSec, dcsBytesInPerSec, dcsBytesOutPerSec float64 // per second, all clusters
	storeCPU, ownCPU                                                   float64 // cores
	storeRSS, ownRSS                                                   uint64
	goroutines                                                         int
	cyclesPerSec, meanCycleMs                                          float64 // per second; ms
	cycleDelaysMs, dcsLatenciesMs                                      []float64
	failovers                                                          uint64
	unhealthyClusters                                                  int
	peakCommitsPerSec, commitCPU                                       float64 // peak commits per second of an otherwise idle etcd, and the cores used
}

// runOnce measures n clusters on a new etcd server.
func runOnce(ctx context.Context, parent string, n int, during time.Duration, times map[string]any) (*result, error) {
	dir, err := os.MkdirTemp(parent, "pgregent-scale")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	store, err := lab.StartEtcd(dir)
	if err != nil {
		return nil, err
	}
	defer store.Kill()
	w, err := startClusters(ctx, store.Addr, filepath.Join(dir, "state"), n, times)
	if err != nil {
		return nil, err
	}
	r := &result{clusters: n, duration: during}
	began := time.Now()
	if !w.writeUntil(ctx, 2*time.Minute, func() bool { return w.countHealthy() == n }) {
		return nil, errors.Join(fmt.Errorf("%d of %d clusters are healthy after 2 min", w.countHealthy(), n), w.stop())
	}
	r.healthyAfter = time.Since(began)
	w.writeUntil(ctx, 2*w.loopWait, func() bool { return false }) // let the clusters settle
	if err := r.measureSteadyState(ctx, w, store); err != nil {
		return nil, errors.Join(err, w.stop())
	}
	if err := w.stop(); err != nil {
		return nil, err
	}
	runtime.GC()
	return r, r.measurePeakCommitRate(ctx, store)
}

// writeUntil generates writes until ok returns true, and reports whether that happened in time.
func (w *clusterSet) writeUntil(ctx context.Context, within time.Duration, ok func() bool) bool {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for began := time.Now(); !ok(); <-tick.C {
		if time.Since(began) > within || ctx.Err() != nil {
			return false
		}
		w.advanceWAL()
	}
	return true
}

// measureSteadyState collects the steady-state measurements.
func (r *result) measureSteadyState(ctx context.Context, w *clusterSet, store *lab.Etcd) error {
	before, err := store.Metrics(ctx)
	if err != nil {
		return err
	}
	etcdBefore, err := lab.ProcessUsage(store.PID())
	if err != nil {
		return err
	}
	ownBefore, err := lab.ProcessUsage(os.Getpid())
	if err != nil {
		return err
	}
	epochs, cyclesBefore, seconds := w.sumEpochs(), w.sumCounter("loop_cycles_total"), w.sumCounter("loop_seconds_total")
	w.samples.startCollecting()
	began := time.Now()
	w.writeUntil(ctx, r.duration, func() bool { return false })
	took := time.Since(began).Seconds()
	w.samples.update(func() {
		r.cycleDelaysMs, r.dcsLatenciesMs, r.commitsPerSec, w.samples.collecting =
			w.samples.cycleDelaysMs, w.samples.dcsLatenciesMs, float64(w.samples.commits)/took,
			false
	})
	after, err := store.Metrics(ctx)
	if err != nil {
		return err
	}
	etcdAfter, err := lab.ProcessUsage(store.PID())
	if err != nil {
		return err
	}
	ownAfter, err := lab.ProcessUsage(os.Getpid())
	if err != nil {
		return err
	}
	rate := func(name string) float64 { return (after[name] - before[name]) / took }
	r.requestsPerSec = rate(lab.ReceivedMessagesMetric)
	r.dcsBytesInPerSec, r.dcsBytesOutPerSec = rate("etcd_network_client_grpc_received_bytes_total"),
		rate("etcd_network_client_grpc_sent_bytes_total")
	r.storeCPU, r.ownCPU = (etcdAfter.CPU-etcdBefore.CPU).Seconds()/took, (ownAfter.CPU-ownBefore.CPU).Seconds()/took
	r.storeRSS, r.ownRSS, r.goroutines = etcdAfter.RSS, ownAfter.RSS, runtime.NumGoroutine()
	cycles := w.sumCounter("loop_cycles_total") - cyclesBefore
	r.cyclesPerSec, r.meanCycleMs = cycles/took, (w.sumCounter("loop_seconds_total")-seconds)/max(cycles, 1)*1e3
	r.failovers, r.unhealthyClusters = w.sumEpochs()-epochs, r.clusters-w.countHealthy()
	return ctx.Err()
}

// measurePeakCommitRate measures the peak commit rate of an otherwise idle etcd with many concurrent clients.
func (r *result) measurePeakCommitRate(ctx context.Context, store *lab.Etcd) error {
	const clients, during = 64, 5 * time.Second
	call, cancel := context.WithTimeout(ctx, during)
	defer cancel()
	var done sync.WaitGroup
	counts, errs := make([]int, clients), make([]error, clients)
	before, err := lab.ProcessUsage(store.PID())
	if err != nil {
		return err
	}
	for i := range clients {
		s, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{store.Addr}, Prefix: fmt.Sprintf("/hammer/%d", i)})
		if err != nil {
			return err
		}
		done.Go(func() {
			defer s.Close()
			for call.Err() == nil {
				// Use ctx, not call: a commit cut short by the deadline fails just before it, and would count as an
				// etcd error.
				_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{dcs.Put("status", make([]byte, 256)),
					dcs.Put("lease", make([]byte, 512))}})
				if err != nil {
					errs[i] = err
					return
				}
				if call.Err() == nil {
					counts[i]++
				}
			}
		})
	}
	done.Wait()
	after, err := lab.ProcessUsage(store.PID())
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}
	for _, c := range counts {
		r.peakCommitsPerSec += float64(c) / during.Seconds()
	}
	r.commitCPU = (after.CPU - before.CPU).Seconds() / during.Seconds()
	return nil
}

func (r *result) print() {
	n := float64(r.clusters)
	fmt.Printf("\n%d clusters, %d members; all healthy after %v\n", r.clusters, 3*r.clusters,
		r.healthyAfter.Round(100*time.Millisecond))
	row := func(what, format string, all, each float64) {
		fmt.Printf("  %-34s "+format+"   each cluster "+format+"\n", what, all, each)
	}
	row("DCS requests per second", "%10.2f", r.requestsPerSec, r.requestsPerSec/n)
	row("  commits among them", "%10.2f", r.commitsPerSec, r.commitsPerSec/n)
	row("bytes to the DCS per second", "%10.0f", r.dcsBytesInPerSec, r.dcsBytesInPerSec/n)
	row("bytes from the DCS per second", "%10.0f", r.dcsBytesOutPerSec, r.dcsBytesOutPerSec/n)
	row("DCS CPU, millicores", "%10.2f", r.storeCPU*1e3, r.storeCPU*1e3/n)
	row("member CPU, millicores", "%10.2f", r.ownCPU*1e3, r.ownCPU*1e3/n)
	row("DCS RSS, MB", "%10.2f", float64(r.storeRSS)/1e6, float64(r.storeRSS)/1e6/n)
	row("member RSS, MB", "%10.2f", float64(r.ownRSS)/1e6, float64(r.ownRSS)/1e6/n)
	row("goroutines", "%10.0f", float64(r.goroutines), float64(r.goroutines)/n)
	row("HA cycles per second", "%10.2f", r.cyclesPerSec, r.cyclesPerSec/n)
	fmt.Printf("  mean HA cycle %.2f ms; DCS call, ms: %s\n", r.meanCycleMs, formatPercentiles(r.dcsLatenciesMs))
	fmt.Printf("  cycle delay beyond loop_wait, ms: %s\n", formatPercentiles(r.cycleDelaysMs))
	fmt.Printf("  leader changes: %d; unhealthy clusters at the end: %d\n", r.failovers, r.unhealthyClusters)
	fmt.Printf("  without members, this DCS handles %.0f commits per second with %.2f cores\n", r.peakCommitsPerSec,
		r.commitCPU)
}

// printCapacityEstimate prints the extrapolated number of clusters that one etcd server supports.
func (r *result) printCapacityEstimate() {
	n := float64(r.clusters)
	byCPU, byCommits := n/max(r.storeCPU, 1e-9), r.peakCommitsPerSec*n/max(r.commitsPerSec, 1e-9)
	fmt.Printf("\nlimit of one such store, from %d clusters: %.0f clusters when one core is its own, %.0f when only its commits count\n",
		r.clusters, byCPU, byCommits)
}

// formatPercentiles formats the percentiles of values on one line.
func formatPercentiles(values []float64) string {
	if len(values) == 0 {
		return "none"
	}
	s := slices.Sorted(slices.Values(values))
	at := func(p float64) float64 { return s[min(int(p*float64(len(s))), len(s)-1)] }
	return fmt.Sprintf("median %.1f, p90 %.1f, p99 %.1f, p99.9 %.1f, max %.1f (%d)", at(0.5), at(0.9), at(0.99),
		at(0.999), s[len(s)-1], len(s))
}
