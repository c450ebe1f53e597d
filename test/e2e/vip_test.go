package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// hold is an interval in which a machine was observed to have an address.
type hold struct {
	machine  string
	from, to time.Time
}

// virtual is a cluster of machines on one switch, with virtual addresses, and a client on another machine.
type virtual struct {
	*rig.Cluster
	t         *testing.T
	machines  map[string]*rig.Namespace
	client    *rig.Namespace
	addresses []netip.Addr
	writer    *rig.Writer // connects through the first address

	mu    sync.Mutex
	holds map[netip.Addr][]*hold
}

func newVirtual(t *testing.T, config string) *virtual {
	t.Helper()
	all := rig.NewSwitch(t, 4)
	v := &virtual{t: t, client: all[3], machines: map[string]*rig.Namespace{}, holds: map[netip.Addr][]*hold{},
		addresses: []netip.Addr{netip.MustParseAddr("10.99.0.9"), netip.MustParseAddr("fd09::99")}}
	v.Cluster = rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: config, Machines: all[:3],
		ExtraConfig: "vip: {interface: eth0, addresses: [10.99.0.9/8, 'fd09::99/64']}\n",
		ModifyCmd: func(cmd *exec.Cmd) {
			cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_NET_ADMIN, unix.CAP_NET_RAW}
		}})
	var work sync.WaitGroup
	for i, d := range v.Nodes {
		v.machines[d.Name] = all[i]
		work.Go(func() { _ = all[i].Do(func() error { v.watch(d.Name); return nil }) })
	}
	t.Cleanup(work.Wait)
	return v
}

// watch records which addresses a machine has. It must run in that machine's namespace.
func (v *virtual) watch(machine string) {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	now := map[netip.Addr]*hold{}
	for {
		select {
		case <-v.t.Context().Done():
			return
		case <-tick.C:
		}
		seen, has := time.Now(), map[netip.Addr]bool{}
		list, _ := net.InterfaceAddrs()
		for _, a := range list {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				has[p.Addr()] = true
			}
		}
		v.mu.Lock()
		for _, ip := range v.addresses {
			if !has[ip] {
				now[ip] = nil
				continue
			}
			if now[ip] == nil {
				now[ip] = &hold{machine: machine, from: seen}
				v.holds[ip] = append(v.holds[ip], now[ip])
			}
			now[ip].to = seen
		}
		v.mu.Unlock()
	}
}

// last returns the most recent interval in which a machine had an address.
func (v *virtual) last(ip netip.Addr, machine string) (h hold) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, one := range v.holds[ip] {
		if one.machine == machine {
			h = *one
		}
	}
	return h
}

// count returns how many of the virtual addresses a machine has.
func (v *virtual) count(d *rig.Node) (n int) {
	for _, ip := range v.addresses {
		if time.Since(v.last(ip, d.Name).to) < 100*time.Millisecond {
			n++
		}
	}
	return n
}

// ask connects to an address from the client's machine and returns the data directory of the primary that responds, or
// "".
func (v *virtual) ask(ip netip.Addr) (data string) {
	config, err := pgx.ParseConfig(fmt.Sprintf("host=%s user=postgres password=super-secret sslmode=disable", ip))
	require.NoError(v.t, err)
	config.DialFunc = func(_ context.Context, network, address string) (conn net.Conn, err error) {
		err = v.client.Do(func() error {
			conn, err = net.DialTimeout(network, address, 20*time.Millisecond)
			return err
		})
		return conn, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close(ctx) }()
	primary := false
	err = conn.QueryRow(ctx, "SELECT NOT pg_is_in_recovery(), current_setting('data_directory')").Scan(&primary, &data)
	if err != nil || !primary {
		return ""
	}
	return data
}

// promoted is an observed promotion.
type promoted struct {
	node *rig.Node
	at   time.Time
}

// promotions starts watching the nodes and returns a channel that reports the first promotion.
func (v *virtual) promotions(nodes []*rig.Node) <-chan promoted {
	first := make(chan promoted, len(nodes))
	for _, d := range nodes {
		conn, err := pgx.Connect(v.t.Context(), fmt.Sprintf(
			"host=%s user=postgres password=super-secret sslmode=disable", d.Host))
		require.NoError(v.t, err)
		go func() {
			defer func() { _ = conn.Close(context.Background()) }()
			for replica := true; replica; rig.Sleep(v.t.Context(), time.Millisecond) {
				if conn.QueryRow(v.t.Context(), "SELECT pg_is_in_recovery()").Scan(&replica) != nil {
					return
				}
			}
			first <- promoted{d, time.Now()}
		}()
	}
	return first
}

// responses probes an address from the client's machine until ctx is done and returns the start times of the probes
// that a machine answered. It probes a closed port: at this rate, connections to PostgreSQL would fill its listen queue
// and keep the agent from connecting.
func (v *virtual) responses(ctx context.Context, ip netip.Addr) (all []time.Time) {
	_ = v.client.Do(func() error {
		for tick := time.NewTicker(2 * time.Millisecond); ; {
			select {
			case <-ctx.Done():
				tick.Stop()
				return nil
			case <-tick.C:
			}
			began := time.Now()
			_, err := net.DialTimeout("tcp", netip.AddrPortFrom(ip, 9).String(), 20*time.Millisecond)
			if errors.Is(err, syscall.ECONNREFUSED) {
				all = append(all, began)
			}
		}
	})
	return all
}

// move changes the primary with act and returns the longest time from the promotion until an address reached the new
// primary. Both machines may have an address for at most overlap.
func (v *virtual) move(what string, overlap time.Duration, act func(old *rig.Node)) (worst time.Duration) {
	v.t.Helper()
	old := v.AwaitLeader()
	first := v.promotions(v.OtherNodes(old))
	made := make([][]time.Time, len(v.addresses))
	ctx, stop := context.WithCancel(v.t.Context())
	defer stop()
	var clients sync.WaitGroup
	for i, ip := range v.addresses {
		clients.Go(func() { made[i] = v.responses(ctx, ip) })
	}
	began := time.Now()
	act(old)
	var p promoted
	select {
	case p = <-first:
	case <-time.After(60 * time.Second):
	}
	require.NotNil(v.t, p.node, "%s: no member was promoted", what)
	for _, ip := range v.addresses {
		reached := func() bool { return v.ask(ip) == p.node.DataDir }
		rig.Eventually(v.t, 10*time.Second, "a client reaches the new primary", reached)
	}
	stop()
	clients.Wait()
	v.t.Logf("%s: write outage %v", what, v.writer.AwaitLongestOutage(began, 30*time.Second))
	for i, ip := range v.addresses {
		left, arrived := v.last(ip, old.Name).to, v.last(ip, p.node.Name).from
		require.Less(v.t, left.Sub(arrived), overlap, "%s: two machines have %v at once", what, ip)
		// Any response after that came from the new primary.
		responded := slices.IndexFunc(made[i], func(at time.Time) bool { return at.After(arrived) })
		require.GreaterOrEqual(v.t, responded, 0)
		late := made[i][responded].Sub(p.at)
		v.t.Logf("%s: %v responds %v after the promotion was observed, %v after it was assigned; the old primary removed it %v earlier",
			what, ip, late.Round(time.Millisecond), made[i][responded].Sub(arrived).Round(time.Millisecond),
			arrived.Sub(left).Round(time.Millisecond))
		worst = max(worst, late)
	}
	return worst
}

// TestPrivilegedAddressMoves checks that the virtual addresses follow the primary, as seen by a client on another
// machine, and are never on two reachable machines.
func TestPrivilegedAddressMoves(t *testing.T) {
	v := newVirtual(t, fastConfig)
	v.StartAll()
	v.AwaitReady()
	rig.Eventually(t, 10*time.Second, "the addresses respond", func() bool {
		return v.ask(v.addresses[0]) == v.AwaitLeader().DataDir && v.ask(v.addresses[1]) == v.AwaitLeader().DataDir
	})
	v.writer = v.StartWriterOn([]*rig.Node{{Host: v.addresses[0].String(), PGPort: 5432}})
	var late []time.Duration
	for range 3 {
		late = append(late, v.move("switchover", 500*time.Millisecond, func(old *rig.Node) {
			code, text := old.Post("/switchover", fmt.Sprintf(`{"leader":%q}`, old.Name))
			require.Equal(t, http.StatusOK, code, text)
		}))
		v.AwaitHealthy(60 * time.Second)
	}

	killed := v.AwaitLeader()
	late = append(late, v.move("agent killed", 0, (*rig.Node).Kill))
	killed.Start()

	frozen := v.AwaitReady()
	signal := func(sig syscall.Signal) { require.NoError(t, frozen.Cmd.Process.Signal(sig)) }
	late = append(late, v.move("agent frozen", 0, func(*rig.Node) { signal(syscall.SIGSTOP) }))
	thawed := time.Now()
	signal(syscall.SIGCONT)
	v.AwaitHealthy(60 * time.Second)
	for _, ip := range v.addresses {
		require.True(t, v.last(ip, frozen.Name).to.Before(thawed), "the resumed node must not reassign the addresses")
	}

	lost := v.AwaitLeader()
	late = append(late, v.move("machine lost", time.Hour, func(old *rig.Node) {
		v.machines[old.Name].SetPlugged(t, false)
		old.KillMachine()
	}))
	slices.Sort(late)
	t.Logf("delay from promotion until the address responds: %v", late)
	lost.Start()
	rig.Eventually(t, 10*time.Second, "a restarted agent removes leftover addresses", func() bool { return v.count(lost) == 0 })
	v.machines[lost.Name].SetPlugged(t, true)
	v.AwaitHealthy(60 * time.Second)
	v.paused()
}

// stays fails the test if the machine loses one of the addresses during the period.
func (v *virtual) stays(d *rig.Node, during time.Duration) {
	v.t.Helper()
	before := []hold{v.last(v.addresses[0], d.Name), v.last(v.addresses[1], d.Name)}
	rig.Sleep(v.t.Context(), during) // Observe that the addresses are not removed.
	rig.Eventually(v.t, 5*time.Second, "the addresses are assigned", func() bool { return v.count(d) == 2 })
	for i, ip := range v.addresses {
		require.Equal(v.t, before[i].from, v.last(ip, d.Name).from, "%v was removed temporarily", ip)
	}
}

// paused checks that in maintenance mode an address stays on a primary whose agent has exited, is adopted by the next
// agent, and is removed when the primary stops.
func (v *virtual) paused() {
	t, d := v.t, v.AwaitLeader()
	operator(t, "pause", "--wait", "-c", d.ConfigFile)
	var version uint64
	renewed := func() bool { // with a lease that does not expire
		k, err := v.Store.Get("lease")
		changed := err == nil && k.Version != version && strings.Contains(k.Value, `"paused":true`)
		version = k.Version
		return changed
	}
	rig.Eventually(t, 10*time.Second, "the lease has no deadline", renewed)
	rig.Eventually(t, 10*time.Second, "the guard and the kernel have no deadline", renewed)
	d.Kill()
	v.stays(d, 12*time.Second) // a paused primary needs no agent
	require.Equal(t, d.DataDir, v.ask(v.addresses[0]))
	d.Start()
	rig.Eventually(t, 20*time.Second, "the restarted agent is the leader", d.IsPrimary)
	v.stays(d, 3*time.Second) // the new agent adopts the addresses
	d.Kill()
	require.NoError(t, syscall.Kill(d.PostmasterPID(), syscall.SIGKILL))
	t.Logf("paused and without an agent: addresses removed %v after the server was killed",
		rig.Eventually(t, 5*time.Second, "the addresses are removed when the server exits", func() bool { return v.count(d) == 0 }))
	d.Start()
	operator(t, "resume", "--wait", "-c", d.ConfigFile)
	v.AwaitReady()
	rig.Eventually(t, 10*time.Second, "the addresses are assigned again", func() bool { return v.count(v.AwaitLeader()) == 2 })
}
