package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// measureIdle measures the resource usage of a cluster without writers or probes.
func measureIdle(ctx context.Context, b *bench, name string, c *cluster) error {
	return b.measureUsage(ctx, name, c, b.idleDuration, true)
}

// measureSoak checks for resource leaks over as many HA cycles as run in one hour with loop_wait 10.
func measureSoak(ctx context.Context, b *bench, name string, c *cluster) error {
	return b.measureUsage(ctx, name, c, time.Duration(c.timings.loopWait)*time.Hour/10, false)
}

func (b *bench) measureUsage(ctx context.Context, name string, c *cluster, during time.Duration, rates bool) error {
	c.writer.Stop()
	for _, n := range c.nodes {
		n.probe.stop()
	}
	rig.Sleep(ctx, 3*time.Duration(c.timings.loopWait)*time.Second/2) // excludes the last writes from the measurement
	before, err := c.sampleUsage(ctx)
	if err != nil {
		return err
	}
	// Sample the rate counters directly before and after the interval, because collecting the other values causes load.
	requests, methods, err := c.etcd.RequestCounts(ctx)
	if err != nil {
		return err
	}
	if err := c.sampleCPU(before); err != nil {
		return err
	}
	began := time.Now()
	rig.Sleep(ctx, during) // the measurement period
	took := time.Since(began).Seconds()
	now, methodsNow, err := c.etcd.RequestCounts(ctx)
	if err != nil {
		return err
	}
	spent := make([]nodeUsage, len(c.nodes))
	if err := c.sampleCPU(spent); err != nil {
		return err
	}
	after, err := c.sampleUsage(ctx)
	if err != nil {
		return err
	}
	for i := range after {
		after[i].agent.CPU, after[i].guard.CPU = spent[i].agent.CPU, spent[i].guard.CPU
	}
	if rates {
		b.results.add(name, "DCS requests, all nodes", kindResult, "/s", (now-requests)/took).medianAtMost(0.9)
		for _, method := range slices.Sorted(maps.Keys(methodsNow)) {
			if v := methodsNow[method] - methods[method]; v > 0 {
				b.results.add(name, method, kindPhase, "/s", v/took)
			}
		}
	}
	for i := range c.nodes {
		b.recordNodeUsage(name, before[i], after[i], took, rates)
	}
	c.startProbes()
	return nil
}

// maxMemoryGrowth is the memory growth allowed during the soak test. The Go runtime retains freed memory in chunks.
const maxMemoryGrowth = 1.0 // MB

// recordNodeUsage records one node's resource usage: as rates for the idle scenario, or else as growth for the soak
// test.
func (b *bench) recordNodeUsage(name string, x, y nodeUsage, took float64, rates bool) {
	perMinute := func(d time.Duration) float64 { return d.Seconds() * 60 / took }
	if rates {
		b.results.add(name, "agent CPU per minute", kindResult, "s", perMinute(y.agent.CPU-x.agent.CPU)).medianAtMost(0.09)
		b.results.add(name, "guard CPU per minute", kindPhase, "s", perMinute(y.guard.CPU-x.guard.CPU))
		b.results.add(name, "HA cycles per minute", kindPhase, "", (y.cycles-x.cycles)*60/took)
	} else {
		b.results.add(name, "HA cycles", kindPhase, "", y.cycles-x.cycles)
	}
	b.results.add(name, "memory per node, PSS", kindResult, "MB", mb(y.agent.PSS+y.guard.PSS)).allAtMost(20)
	b.results.add(name, "agent PSS", kindPhase, "MB", mb(y.agent.PSS))
	b.results.add(name, "agent RSS", kindPhase, "MB", mb(y.agent.RSS))
	b.results.add(name, "guard PSS", kindPhase, "MB", mb(y.guard.PSS))
	b.results.add(name, "guard RSS", kindPhase, "MB", mb(y.guard.RSS))
	b.results.add(name, "agent descriptors", kindPhase, "", float64(y.agent.FDs))
	b.results.add(name, "guard descriptors", kindPhase, "", float64(y.guard.FDs))
	b.results.add(name, "goroutines", kindPhase, "", y.goroutines)
	more := map[string]*figure{
		"PSS": b.results.add(name, "PSS growth", kindPhase, "MB",
			mb(y.agent.PSS+y.guard.PSS)-mb(x.agent.PSS+x.guard.PSS)),
		"agent descriptors": b.results.add(name, "agent descriptor growth", kindPhase, "",
			float64(y.agent.FDs-x.agent.FDs)),
		"guard descriptors": b.results.add(name, "guard descriptor growth", kindPhase, "",
			float64(y.guard.FDs-x.guard.FDs)),
		"goroutines": b.results.add(name, "goroutine growth", kindPhase, "", y.goroutines-x.goroutines),
	}
	if rates {
		return
	}
	for what, f := range more {
		f.Kind = kindResult
		if f.allAtMost(0); what == "PSS" {
			f.allAtMost(maxMemoryGrowth)
		}
	}
}

func mb(bytes uint64) float64 { return float64(bytes) / 1e6 }

// nodeUsage holds the resource usage of a node's processes and the daemon's own metrics.
type nodeUsage struct {
	agent, guard       rig.Usage
	goroutines, cycles float64 // NaN if not exported
}

// sampleUsage samples each daemon several times and keeps the minimum, to exclude transient resources such as the
// goroutine that serves the request.
func (c *cluster) sampleUsage(ctx context.Context) ([]nodeUsage, error) {
	out := make([]nodeUsage, len(c.nodes))
	for try := range 5 {
		for i, n := range c.nodes {
			u, err := n.usage(ctx)
			if err != nil {
				return nil, err
			}
			if try > 0 {
				u.goroutines = min(u.goroutines, out[i].goroutines)
				u.agent.FDs, u.guard.FDs = min(u.agent.FDs, out[i].agent.FDs), min(u.guard.FDs, out[i].guard.FDs)
			}
			out[i] = u
		}
		rig.Sleep(ctx, 200*time.Millisecond) // the sampling interval
	}
	return out, nil
}

// sampleCPU stores each node's CPU time in into.
func (c *cluster) sampleCPU(into []nodeUsage) error {
	for i, n := range c.nodes {
		agent, err := totalUsage(n.agentPIDs())
		if err != nil {
			return err
		}
		guard, err := totalUsage(n.GuardPIDs())
		if err != nil {
			return err
		}
		into[i].agent.CPU, into[i].guard.CPU = agent.CPU, guard.CPU
	}
	return nil
}

func (n *node) usage(ctx context.Context) (u nodeUsage, err error) {
	_, text, err := n.Request(ctx, http.MethodGet, "/metrics", "") // first, because it may open a persistent connection
	if err != nil {
		return u, err
	}
	if u.agent, err = totalUsage(n.agentPIDs()); err != nil {
		return u, err
	}
	if u.guard, err = totalUsage(n.GuardPIDs()); err != nil {
		return u, err
	}
	u.goroutines, u.cycles = unknownValue(), unknownValue()
	metrics := parseMetrics(string(text))
	if v, ok := metrics["go_goroutines"]; ok {
		u.goroutines = v
	}
	if v, ok := metrics["pgregent_loop_cycles_total"]; ok {
		u.cycles = v
	}
	return u, nil
}

// totalUsage returns the total resource usage of the processes.
func totalUsage(pids []int) (sum rig.Usage, err error) {
	for _, pid := range pids {
		u, err := rig.ProcessUsage(pid)
		if err != nil {
			return sum, err
		}
		sum.CPU, sum.RSS, sum.PSS = sum.CPU+u.CPU, sum.RSS+u.RSS, sum.PSS+u.PSS
		sum.ChildCPU += u.ChildCPU
		sum.FDs += u.FDs
	}
	return sum, nil
}

// measureRESTLoad measures the throughput and latency of GET /patroni on the leader.
func measureRESTLoad(ctx context.Context, b *bench, name string, c *cluster) error {
	c.writer.Stop()
	l := c.leader()
	for _, clients := range []int{1, 16} {
		took, err := sendConcurrentRequests(ctx, l.APIPort, "/patroni", clients, 2*time.Second)
		if err != nil {
			return err
		}
		label := fmt.Sprintf("%d clients", clients)
		if clients == 1 {
			label = "1 client"
		}
		rate := b.results.add(name, label+", requests", kindResult, "/s", float64(len(took))/2)
		p99 := b.results.add(name, label+", p99", kindResult, "ms", percentile(took, 0.99))
		b.results.add(name, label+", median", kindPhase, "ms", percentile(took, 0.5))
		if b.comparisonResults == nil {
			continue
		}
		if o := b.comparisonResults.find(name, rate.Name); o != nil {
			rate.medianAtLeast(10 * o.Median)
		}
		if o := b.comparisonResults.find(name, p99.Name); o != nil {
			p99.medianAtMost(o.Median / 10)
		}
	}
	return nil
}

// sendConcurrentRequests sends requests from concurrent clients over keep-alive connections and returns the latencies
// in milliseconds.
func sendConcurrentRequests(ctx context.Context, port int, path string, clients int, during time.Duration) ([]float64, error) {
	until := time.Now().Add(during)
	request := fmt.Sprintf("GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", path)
	all, errs := make([][]float64, clients), make([]error, clients)
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			var conn net.Conn
			var responses *bufio.Reader
			for ctx.Err() == nil && time.Now().Before(until) && errs[i] == nil {
				began := time.Now()
				if conn == nil {
					if conn, errs[i] = net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port)); errs[i] != nil {
						return
					}
					responses = bufio.NewReader(conn)
				}
				var keep bool
				if keep, errs[i] = roundTrip(conn, responses, request); !keep {
					_ = conn.Close()
					conn = nil
				}
				all[i] = append(all[i], float64(time.Since(began).Microseconds())/1e3)
			}
			if conn != nil {
				_ = conn.Close()
			}
		})
	}
	running.Wait()
	var took []float64
	for i := range clients {
		if errs[i] != nil {
			return nil, errs[i]
		}
		took = append(took, all[i]...)
	}
	return took, nil
}

// roundTrip sends one request and reads the response. keep reports whether the connection can be reused.
func roundTrip(conn net.Conn, responses *bufio.Reader, request string) (keep bool, err error) {
	if _, err := io.WriteString(conn, request); err != nil {
		return false, err
	}
	res, err := http.ReadResponse(responses, nil)
	if err != nil {
		return false, err
	}
	_, err = io.Copy(io.Discard, res.Body)
	_ = res.Body.Close()
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET: %s", res.Status)
	}
	return !res.Close && err == nil, err
}
