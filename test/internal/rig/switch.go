package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
)

// SwitchAddress is the address of the test process on the switch.
const SwitchAddress = "10.0.0.1"

// NewSwitch creates machines on one Ethernet bridge. Machine i, starting at 1, is a network namespace whose eth0 has
// the addresses 10.i.0.1/8 and fd09::i/64. The bridge is in the test's namespace. NewSwitch needs the same privileges
// as NewNet, and ip(8).
func NewSwitch(t testing.TB, machines int) []*Namespace {
	t.Helper()
	mustRunIP(t, "link add name switch type bridge", "address add "+SwitchAddress+"/8 dev switch", "link set switch up")
	t.Cleanup(func() { mustRunIP(t, "link delete switch") })
	var all []*Namespace
	for i := 1; i <= machines; i++ {
		p := &Namespace{number: i, bridgePort: fmt.Sprintf("port%d", i)}
		var err error
		onDedicatedThread(func() {
			if err = errors.Join(unix.Unshare(unix.CLONE_NEWNET), pgtest.LoopbackUp()); err == nil {
				p.namespace, err = os.Open("/proc/thread-self/ns/net")
			}
		})
		require.NoError(t, err, "a network namespace")
		t.Cleanup(func() { _ = p.namespace.Close() })
		mustRunIP(t, fmt.Sprintf("link add %s master switch type veth peer name eth0 netns /proc/%d/fd/%d",
			p.bridgePort, os.Getpid(),
			p.namespace.Fd()), "link set "+p.bridgePort+" up")
		t.Cleanup(func() { mustRunIP(t, "link delete "+p.bridgePort) })
		require.NoError(t, p.Do(func() error {
			return runIP("link set eth0 up", fmt.Sprintf("address add %s/8 dev eth0", p.Address(1)),
				fmt.Sprintf("address add fd09::%d/64 dev eth0 nodad", i))
		}))
		all = append(all, p)
	}
	return all
}

// SetPlugged connects a machine to its switch, or disconnects it.
func (p *Namespace) SetPlugged(t testing.TB, in bool) {
	t.Helper()
	mustRunIP(t, "link set "+p.bridgePort+" "+map[bool]string{true: "up", false: "down"}[in])
}

// IP executes ip(8) commands on the machine.
func (p *Namespace) IP(lines ...string) error { return p.Do(func() error { return runIP(lines...) }) }

// Partition silently drops all packets between two machines on a switch. The test process still reaches both.
func Partition(t testing.TB, a, b *Namespace) {
	t.Helper()
	for from, to := range map[*Namespace]*Namespace{a: b, b: a} {
		if slices.Contains(from.cutFrom, to) {
			continue
		}
		from.cutFrom = append(from.cutFrom, to)
		require.NoError(t, from.Do(func() error { // no machine has this hardware address
			return runIP("neighbor replace " + to.Address(1) + " lladdr 02:00:00:00:00:00 nud permanent dev eth0")
		}))
	}
}

// Isolate partitions the node's machine from all others.
func (d *Node) Isolate() {
	d.Cluster.T.Helper()
	for _, other := range d.Cluster.options.Machines {
		if other != d.netns {
			Partition(d.Cluster.T, d.netns, other)
		}
	}
}

// Machine returns the node's network namespace, or nil.
func (d *Node) Machine() *Namespace { return d.netns }

// HealPartitions undoes Partition for all machines of the cluster.
func (c *Cluster) HealPartitions() {
	c.T.Helper()
	for _, machine := range c.options.Machines {
		machine.HealPartitions(c.T)
	}
}

// HealPartitions undoes Partition for the packets that the machine sends.
func (p *Namespace) HealPartitions(t testing.TB) {
	t.Helper()
	for _, to := range p.cutFrom {
		require.NoError(t, p.IP("neighbor delete "+to.Address(1)+" dev eth0"))
	}
	p.cutFrom = nil
}

// MainWithMachines runs the tests named TestPrivileged*, which may call NewSwitch and mount file systems. It does
// nothing unless it is run as root. Call it before postgrestest.Main.
func MainWithMachines(m *testing.M) int {
	if os.Geteuid() != 0 {
		return 0
	}
	code := 0
	onDedicatedThread(func() { // the tests inherit this thread's mount namespace, so no mount outlives them
		err := unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS)
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "e2e: no mount namespace; skipping the privileged tests:", err)
			return
		}
		code = pgtest.MainPrivileged(m, pgtest.Privileges{Network: true,
			Caps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_DAC_OVERRIDE, unix.CAP_SYS_NICE}})
	})
	return code
}

func mustRunIP(t testing.TB, lines ...string) {
	t.Helper()
	require.NoError(t, runIP(lines...))
}

// runIP executes ip(8) commands in the network namespace of the calling thread.
func runIP(lines ...string) error {
	program, err := exec.LookPath("ip")
	if err != nil {
		program = "/usr/sbin/ip" // not always in PATH
	}
	cmd := exec.Command(program, "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", lines, err, out)
	}
	return nil
}
