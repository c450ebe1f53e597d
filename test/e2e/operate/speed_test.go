package operate

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/etcdserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// load is the result of a load test.
type load struct {
	requests, failed int
	rate             float64 // per second
	p50, p99         time.Duration
}

func (l load) String() string {
	return fmt.Sprintf("%7.0f/s, p50 %8v, p99 %8v", l.rate, l.p50.Round(time.Microsecond),
		l.p99.Round(time.Microsecond))
}

// BenchmarkREST reports how many times more requests pgregent's REST API serves than Patroni's, and how many times lower its
// latency is at the 99th percentile. Run it with -benchtime 1x.
//
// Sixteen closed-loop clients saturate every CPU, so their latency percentiles mostly reflect kernel scheduling. The
// benchmark therefore measures throughput that way, and also the latency at ten times Patroni's rate.
func BenchmarkREST(b *testing.B) {
	const duration = 5 * time.Second
	rig.PatroniPath(b, "patroni")
	store := etcdserver.StartWith(b, etcdserver.Options{Members: 1})
	start := func(scope string, usePatroni bool) *rig.Node {
		c := rig.New(b, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: patroniTimes, Scope: scope, EtcdServers: store})
		if usePatroni {
			c.Nodes[0].UsePatroni()
		}
		c.Nodes[0].Start()
		c.AwaitHealthy(stateTimeout)
		return c.Nodes[0]
	}
	patroni, pgregent := start("theirs", true), start("ours", false)
	for _, path := range []string{"/patroni", "/primary"} {
		for _, clients := range []int{1, 16} {
			b.Run(fmt.Sprintf("%s/clients=%d", path[1:], clients), func(b *testing.B) {
				theirs := measure(patroni, path, clients, duration, 0)
				ours := measure(pgregent, path, clients, duration, 0)
				paced := measure(pgregent, path, clients, duration, min(10*theirs.rate, ours.rate))
				b.Logf("Patroni: %v; pgregent: %v; pgregent at a fixed rate: %v", theirs, ours, paced)
				require.Zero(b, ours.failed+paced.failed)
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(ours.rate/theirs.rate, "rate-ratio")
				b.ReportMetric(float64(theirs.p99)/float64(ours.p99), "p99-ratio")
				b.ReportMetric(float64(theirs.p99)/float64(paced.p99), "paced-p99-ratio")
			})
		}
	}
	b.Run("HungPostgreSQL", func(b *testing.B) {
		before := measure(pgregent, "/patroni", 4, duration, hungRate)
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(measureWhileHung(b, pgregent).rate/before.rate, "hung/responsive")
	})
}

// TestRESTWhilePostgreSQLHangs checks that the REST API keeps responding, and that the member remains the leader.
func TestRESTWhilePostgreSQLHangs(t *testing.T) {
	c := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: patroniTimes})
	c.Nodes[0].Start()
	c.AwaitHealthy(stateTimeout)
	during := measureWhileHung(t, c.Nodes[0])
	require.Zero(t, during.failed)
	require.Positive(t, during.requests)
	rig.Eventually(t, stateTimeout, "the member must remain the leader", c.Nodes[0].IsPrimary)
}

// hungRate is the request rate, per second, while PostgreSQL hangs.
const hungRate = 2000

// measureWhileHung measures the REST API while all PostgreSQL processes are frozen for longer than an HA cycle.
func measureWhileHung(t testing.TB, d *rig.Node) load {
	frozen := d.ServerPIDs()
	defer func() {
		for _, pid := range frozen {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	}()
	for _, pid := range frozen {
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	return measure(d, "/patroni", 4, 3*time.Second, hungRate)
}

// measure repeats a request from concurrent clients, using keep-alive if the server allows it. rate is the total number
// of requests per second, or 0 for no limit.
func measure(d *rig.Node, path string, clients int, duration time.Duration, rate float64) load {
	began := time.Now()
	ends := began.Add(duration)
	all := make([][]time.Duration, clients)
	failed := make([]int, clients)
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			c := newClient(fmt.Sprintf("127.0.0.1:%d", d.APIPort), path)
			defer c.close()
			for n := 0; ; n++ {
				if rate > 0 {
					waitUntil(began.Add(time.Duration(float64(n*clients+i) / rate * float64(time.Second))))
				}
				sent := time.Now()
				if !sent.Before(ends) {
					return
				}
				if err := c.get(); err != nil {
					failed[i]++
					continue
				}
				all[i] = append(all[i], time.Since(sent))
			}
		})
	}
	wg.Wait()
	times := slices.Concat(all...)
	l := load{requests: len(times), rate: float64(len(times)) / time.Since(began).Seconds()}
	for _, n := range failed {
		l.failed += n
	}
	if slices.Sort(times); len(times) > 0 {
		l.p50, l.p99 = times[len(times)/2], times[len(times)*99/100]
	}
	return l
}

// waitUntil sleeps more precisely than a Go timer, which may fire a millisecond late.
func waitUntil(due time.Time) {
	if left := time.Until(due); left > 0 {
		ts := syscall.NsecToTimespec(int64(left))
		_ = syscall.Nanosleep(&ts, nil)
	}
}

// client is a minimal HTTP client, so that the measurement reflects the server.
type client struct {
	addr, path string
	request    []byte
	conn       net.Conn
	in         *bufio.Reader
}

func newClient(addr, path string) *client {
	return &client{addr: addr, path: path, request: []byte("GET " + path + " HTTP/1.1\r\nHost: " + addr + "\r\n\r\n")}
}

func (c *client) get() error {
	if c.conn == nil {
		conn, err := net.DialTimeout("tcp", c.addr, 5*time.Second)
		if err != nil {
			return err
		}
		c.conn, c.in = conn, bufio.NewReader(conn)
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
	}
	err := c.exchange()
	if err != nil {
		c.close()
	}
	return err
}

// exchange sends the request and reads the response. Without Content-Length it reads until the connection closes.
func (c *client) exchange() error {
	if _, err := c.conn.Write(c.request); err != nil {
		return err
	}
	line, err := c.in.ReadSlice('\n')
	if err != nil {
		return err
	}
	if !bytes.Contains(line, []byte(" 200 ")) {
		return fmt.Errorf("%s: %s", c.path, line)
	}
	length := -1
	for len(line) > 2 {
		if line, err = c.in.ReadSlice('\n'); err != nil {
			return err
		}
		if value, ok := bytes.CutPrefix(line, []byte("Content-Length: ")); ok {
			length, _ = strconv.Atoi(string(bytes.TrimSpace(value)))
		}
	}
	if length < 0 {
		_, err = io.Copy(io.Discard, c.in)
		c.close()
		return err
	}
	_, err = c.in.Discard(length)
	return err
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close()
	}
	c.conn = nil
}
