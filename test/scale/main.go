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
		lab.Machine(runtime.NumCPU()), time.Now().Format("2006-01-02"), lab.Load(), times["ttl"], times["loop_wait"],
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
	last.predict()
	return nil
}

// result holds the measurements of one run.
type result struct {
	clusters                          int
	healthyAfter, during              time.Duration
	requests, commits, received, sent float64 // per second, all clusters
	storeCPU, ownCPU                  float64 // cores
	storeRSS, ownRSS                  uint64
	goroutines                        int
	cycles, cycleMean                 float64 // per second; ms
	late, calls                       []float64
	failovers                         uint64
	unhealthy                         int
	capacity, commitCPU               float64 // peak commits per second of an otherwise idle etcd, and the cores used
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
	w, err := newWorld(ctx, store.Addr, filepath.Join(dir, "state"), n, times)
	if err != nil {
		return nil, err
	}
	r := &result{clusters: n, during: during}
	began := time.Now()
	if !w.await(ctx, 2*time.Minute, func() bool { return w.healthy() == n }) {
		return nil, errors.Join(fmt.Errorf("%d of %d clusters are healthy after 2 min", w.healthy(), n), w.stop())
	}
	r.healthyAfter = time.Since(began)
	w.await(ctx, 2*w.loopWait, func() bool { return false }) // let the clusters settle
	if err := r.watch(ctx, w, store); err != nil {
		return nil, errors.Join(err, w.stop())
	}
	if err := w.stop(); err != nil {
		return nil, err
	}
	runtime.GC()
	return r, r.hammer(ctx, store)
}

// await generates writes until ok returns true, and reports whether that happened in time.
func (w *world) await(ctx context.Context, within time.Duration, ok func() bool) bool {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for began := time.Now(); !ok(); <-tick.C {
		if time.Since(began) > within || ctx.Err() != nil {
			return false
		}
		w.write()
	}
	return true
}

// watch collects the steady-state measurements.
func (r *result) watch(ctx context.Context, w *world, store *lab.Etcd) error {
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
	epochs, cyclesBefore, seconds := w.epochs(), w.counter("loop_cycles_total"), w.counter("loop_seconds_total")
	w.watched.begin()
	began := time.Now()
	w.await(ctx, r.during, func() bool { return false })
	took := time.Since(began).Seconds()
	w.watched.update(func() {
		r.late, r.calls, r.commits, w.watched.on = w.watched.late, w.watched.calls, float64(w.watched.commits)/took,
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
	r.requests = rate(lab.Messages)
	r.received, r.sent = rate("etcd_network_client_grpc_received_bytes_total"),
		rate("etcd_network_client_grpc_sent_bytes_total")
	r.storeCPU, r.ownCPU = (etcdAfter.CPU-etcdBefore.CPU).Seconds()/took, (ownAfter.CPU-ownBefore.CPU).Seconds()/took
	r.storeRSS, r.ownRSS, r.goroutines = etcdAfter.RSS, ownAfter.RSS, runtime.NumGoroutine()
	cycles := w.counter("loop_cycles_total") - cyclesBefore
	r.cycles, r.cycleMean = cycles/took, (w.counter("loop_seconds_total")-seconds)/max(cycles, 1)*1e3
	r.failovers, r.unhealthy = w.epochs()-epochs, r.clusters-w.healthy()
	return ctx.Err()
}

// hammer measures the peak commit rate of an otherwise idle etcd with many concurrent clients.
func (r *result) hammer(ctx context.Context, store *lab.Etcd) error {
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
		r.capacity += float64(c) / during.Seconds()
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
	row("DCS requests per second", "%10.2f", r.requests, r.requests/n)
	row("  commits among them", "%10.2f", r.commits, r.commits/n)
	row("bytes to the DCS per second", "%10.0f", r.received, r.received/n)
	row("bytes from the DCS per second", "%10.0f", r.sent, r.sent/n)
	row("DCS CPU, millicores", "%10.2f", r.storeCPU*1e3, r.storeCPU*1e3/n)
	row("member CPU, millicores", "%10.2f", r.ownCPU*1e3, r.ownCPU*1e3/n)
	row("DCS RSS, MB", "%10.2f", float64(r.storeRSS)/1e6, float64(r.storeRSS)/1e6/n)
	row("member RSS, MB", "%10.2f", float64(r.ownRSS)/1e6, float64(r.ownRSS)/1e6/n)
	row("goroutines", "%10.0f", float64(r.goroutines), float64(r.goroutines)/n)
	row("HA cycles per second", "%10.2f", r.cycles, r.cycles/n)
	fmt.Printf("  mean HA cycle %.2f ms; DCS call, ms: %s\n", r.cycleMean, formatPercentiles(r.calls))
	fmt.Printf("  cycle delay beyond loop_wait, ms: %s\n", formatPercentiles(r.late))
	fmt.Printf("  leader changes: %d; unhealthy clusters at the end: %d\n", r.failovers, r.unhealthy)
	fmt.Printf("  without members, this DCS handles %.0f commits per second with %.2f cores\n", r.capacity, r.commitCPU)
}

// predict prints the extrapolated number of clusters that one etcd server supports.
func (r *result) predict() {
	n := float64(r.clusters)
	byCPU, byCommits := n/max(r.storeCPU, 1e-9), r.capacity*n/max(r.commits, 1e-9)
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
