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

	"github.com/pgregent/pgregent/internal/testserver/etcdserver"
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

// TestSpeed compares the REST API performance of Patroni and pgregent, and measures pgregent while PostgreSQL hangs.
//
// Sixteen closed-loop clients saturate every CPU, so their latency percentiles mostly reflect kernel scheduling. The
// test therefore measures throughput that way, and latency at the target rate of ten times Patroni's.
func TestSpeed(t *testing.T) {
	rig.PatroniPath(t, "patroni")
	store := etcdserver.StartWith(t, etcdserver.Options{Members: 1})
	fromPatroni := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: patroniTimes, Scope: "theirs",
		EtcdServers: store})
	fromPgregent := rig.New(t, rig.Options{PGVersion: "15", Nodes: 1, BootstrapDCS: patroniTimes, Scope: "ours",
		EtcdServers: store})
	fromPatroni.Nodes[0].UsePatroni()
	fromPatroni.Nodes[0].Start()
	fromPgregent.Nodes[0].Start()
	fromPatroni.AwaitHealthy(stateTimeout)
	fromPgregent.AwaitHealthy(stateTimeout)
	ratio, duration := 3.0, time.Second // the short form runs on busy machines
	if full() {
		ratio, duration = 10, 5*time.Second
	}
	for _, path := range []string{"/patroni", "/primary"} {
		for _, clients := range []int{1, 16} {
			why := ""
			for range 3 { // retry in case of interference
				if why = faster(t, fromPatroni.Nodes[0], fromPgregent.Nodes[0], path, clients, duration, ratio); why == "" {
					break
				}
			}
			if why != "" {
				t.Errorf("GET %s with %d clients: %s, want %v", path, clients, why, ratio)
			}
		}
	}
	t.Run("HungPostgreSQL", func(t *testing.T) { stuck(t, fromPgregent.Nodes[0], duration) })
}

// faster runs one comparison and describes any missed target.
func faster(t *testing.T, fromPatroni, fromPgregent *rig.Node, path string, clients int, duration time.Duration,
	ratio float64) string {
	a := measure(fromPatroni, path, clients, duration, 0)
	b := measure(fromPgregent, path, clients, duration, 0)
	t.Logf("GET %-8s %2d clients: Patroni %v", path, clients, a)
	t.Logf("    pgregent, unthrottled:  %v: %.1f times the requests, p99 1/%.1f", b, b.rate/a.rate,
		float64(a.p99)/float64(b.p99))
	require.Zero(t, b.failed)
	p99 := b.p99
	if clients > 1 {
		paced := measure(fromPgregent, path, clients, duration, min(ratio*a.rate, b.rate))
		t.Logf("    pgregent, fixed rate:   %v: %.1f times the requests, p99 1/%.1f", paced, paced.rate/a.rate,
			float64(a.p99)/float64(paced.p99))
		require.Zero(t, paced.failed)
		p99 = min(p99, paced.p99) // both runs reach at least the target rate
	}
	switch {
	case b.rate < ratio*a.rate:
		return fmt.Sprintf("%.1f times the requests of Patroni", b.rate/a.rate)
	case float64(p99)*ratio > float64(a.p99):
		return fmt.Sprintf("p99 is 1/%.1f of Patroni's", float64(a.p99)/float64(p99))
	}
	return ""
}

// stuckRate is the request rate, per second, while PostgreSQL hangs.
const stuckRate = 2000

// stuck measures the REST API before and after freezing all PostgreSQL processes.
func stuck(t *testing.T, d *rig.Node, duration time.Duration) {
	before := measure(d, "/patroni", 4, duration, stuckRate)
	frozen := d.ServerPIDs()
	thaw := func() {
		for _, pid := range frozen {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	}
	t.Cleanup(thaw)
	for _, pid := range frozen {
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	}
	during := measure(d, "/patroni", 4, max(duration, 3*time.Second), stuckRate) // longer than an HA cycle
	thaw()
	t.Logf("PostgreSQL responsive: %v; hung: %v", before, during)
	require.Zero(t, during.failed)
	require.Greater(t, during.rate, before.rate*0.9)
	rig.Eventually(t, stateTimeout, "the member must remain the leader", d.IsPrimary)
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
