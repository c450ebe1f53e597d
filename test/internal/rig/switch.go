package rig

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/postgres/postgrestest"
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
			if err = errors.Join(unix.Unshare(unix.CLONE_NEWNET), postgrestest.LoopbackUp()); err == nil {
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
