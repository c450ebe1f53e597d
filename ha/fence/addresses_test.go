//go:build linux

package fence_test

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/ha/fence"
	"github.com/pgregent/pgregent/internal/core/guardapi"
	"github.com/pgregent/pgregent/internal/testing/pgtest"
	"github.com/pgregent/pgregent/internal/wire/guardclient"
)

// addAddress adds a permanent address to the loopback interface.
func addAddress(t *testing.T, ip netip.Addr) {
	t.Helper()
	family, value := byte(unix.AF_INET), ip.AsSlice()
	if ip.Is6() {
		family = unix.AF_INET6
	}
	b := binary.NativeEndian.AppendUint32(nil, uint32(16+8+4+len(value)))
	b = binary.NativeEndian.AppendUint16(b, unix.RTM_NEWADDR)
	b = binary.NativeEndian.AppendUint16(b, unix.NLM_F_REQUEST|unix.NLM_F_ACK|unix.NLM_F_CREATE|unix.NLM_F_REPLACE)
	b = append(b, 0, 0, 0, 0, 0, 0, 0, 0, family, byte(ip.BitLen()), unix.IFA_F_NODAD, 0)
	b = binary.NativeEndian.AppendUint32(b, 1) // the index of lo
	b = binary.NativeEndian.AppendUint16(b, uint16(4+len(value)))
	b = binary.NativeEndian.AppendUint16(b, unix.IFA_LOCAL)
	s, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	require.NoError(t, err)
	defer func() { _ = unix.Close(s) }()
	require.NoError(t, unix.Sendto(s, append(b, value...), 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}))
	reply := make([]byte, 4096)
	_, _, err = unix.Recvfrom(s, reply, 0)
	require.NoError(t, err)
	require.Zero(t, binary.NativeEndian.Uint32(reply[16:]), "the kernel accepts the address")
}

// present returns those of the addresses that this host has.
func present(t *testing.T, all []netip.Addr) (have []netip.Addr) {
	t.Helper()
	addresses, err := net.InterfaceAddrs()
	require.NoError(t, err)
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil && slices.Contains(all, p.Addr()) {
			have = append(have, p.Addr())
		}
	}
	return have
}

// virtualAddresses returns the addresses that follow the primary. The guard must not touch any other.
func virtualAddresses() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("10.77.0.1"), netip.MustParseAddr("fd77::1")}
}
func unrelatedAddresses() []netip.Addr {
	return []netip.Addr{netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("fd77::2")}
}

func addAll(t *testing.T) {
	t.Helper()
	for _, ip := range slices.Concat(virtualAddresses(), unrelatedAddresses()) {
		addAddress(t, ip)
	}
	require.Len(t, present(t, virtualAddresses()), 2)
}

func requireKept(t *testing.T, why string) {
	t.Helper()
	lost := func() bool { return len(present(t, virtualAddresses())) < 2 }
	require.Never(t, lost, 200*time.Millisecond, 10*time.Millisecond, why)
}

func requireRemoved(t *testing.T, within time.Duration, why string) {
	t.Helper()
	require.Eventually(t, func() bool { return len(present(t, virtualAddresses())) == 0 }, within, 5*time.Millisecond, why)
	require.Len(t, present(t, unrelatedAddresses()), 2)
}

// startPrimary starts a primary once the previous one's standby.signal is written, and adds the addresses as an agent
// would.
func startPrimary(t *testing.T, g *guardclient.Guard, epoch uint64) (pid int) {
	t.Helper()
	req := sleeper()
	req.Primary, req.Epoch = true, epoch
	var err error
	require.Eventually(t, func() bool {
		pid, err = g.Start(ctx(t), req)
		return !errors.Is(err, guardapi.ErrRunning)
	}, 5*time.Second, 5*time.Millisecond)
	require.NoError(t, err)
	addAll(t)
	return pid
}

// If the agent does nothing, the guard removes the primary's addresses at the deadline or, in a paused cluster, when
// the server exits after the agent. Leftovers of an earlier run are removed when an agent connects. Other addresses are
// kept.
func TestPrivilegedAddresses(t *testing.T) {
	addAll(t)
	g, dir, _ := openFor(t, "", fence.Options{Addresses: virtualAddresses()}, time.Hour)
	requireRemoved(t, time.Second, "no server runs")

	startPrimary(t, g, 1)
	require.NoError(t, g.Extend(ctx(t), guardapi.Term{Epoch: 1, Deadline: dcs.Boottime().Now() + time.Second}))
	require.True(t, state(t, g).Postmaster.Running)
	require.Len(t, present(t, virtualAddresses()), 2, "the primary runs")
	await(t, g, guardapi.EventFenced)
	requireRemoved(t, time.Second, "the agent is idle")

	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: 100 * 365 * 24 * time.Hour}))
	startPrimary(t, g, 2)
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeKill))
	requireKept(t, "the agent holds the lease, and may start the server again")
	pid := startPrimary(t, g, 2)
	require.NoError(t, g.Close())
	requireKept(t, "a paused primary needs no agent")
	require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
	requireRemoved(t, time.Second, "agent and server have exited")
	endAbandoned(t, dir)
}

// endAbandoned stops a guard whose agent has disconnected. It would keep removing the addresses of later tests.
func endAbandoned(t *testing.T, dir string) {
	t.Helper()
	g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: dir})
	require.NoError(t, err)
	end(g)
}

// During a switchover the agent keeps the addresses until the next primary announces them. The guard removes them if
// the agent hangs or a replica starts.
func TestPrivilegedAddressesInASwitchover(t *testing.T) {
	g, dir, _ := openFor(t, "", fence.Options{Addresses: virtualAddresses()}, time.Hour)
	startPrimary(t, g, 1)
	require.NoError(t, g.CloseEpoch(ctx(t), 1))
	requireKept(t, "the next primary may not have them yet")
	requireRemoved(t, 5*time.Second, "the agent hangs")

	require.NoError(t, g.OpenEpoch(ctx(t), guardapi.Term{Epoch: 2, Deadline: dcs.Boottime().Now() + time.Hour}))
	startPrimary(t, g, 2)
	require.NoError(t, g.CloseEpoch(ctx(t), 2))
	require.Eventually(t, func() bool {
		_, err := g.Start(ctx(t), sleeper())
		return err == nil
	}, 5*time.Second, 5*time.Millisecond)
	requireRemoved(t, time.Second, "a replica runs")

	addAll(t)
	require.NoError(t, g.Close())
	requireRemoved(t, time.Second, "a stalled agent added them and was then killed")
	endAbandoned(t, dir)
}

// A callback that was late adds the addresses after the guard has removed them for a lapsed read lease.
func TestPrivilegedAddressesAfterALapse(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{Addresses: virtualAddresses()}, time.Hour)
	startPrimary(t, g, 1)
	require.NoError(t, g.UpdateReadLease(ctx(t), guardapi.ReadLeaseUpdate{Epoch: 1, Duration: time.Second,
		Enforce: &guardapi.Promisers{Names: []string{"b"}, Needed: 1}}))
	requireRemoved(t, 5*time.Second, "no standby has promised")
	for _, ip := range virtualAddresses() {
		addAddress(t, ip)
	}
	requireRemoved(t, 2*time.Second, "a successor may have them")
}

// A guard removes the addresses before it exits.
func TestPrivilegedAddressesOnShutdown(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{Addresses: virtualAddresses()}, time.Hour)
	startPrimary(t, g, 1)
	guard := state(t, g).PID
	require.NoError(t, g.Stop(ctx(t), guardapi.ModeKill))
	require.NoError(t, g.Shutdown(ctx(t)))
	require.Len(t, present(t, virtualAddresses()), 2, "the agent is still running")
	require.NoError(t, g.Close())
	require.Eventually(t, func() bool { return !fence.Alive(guard) }, time.Minute, time.Millisecond)
	requireRemoved(t, time.Second, "guard and agent have exited")
}

// A primary that no guard started keeps the addresses while it runs, until an agent adopts it.
func TestPrivilegedAddressesOfAForeignPrimary(t *testing.T) {
	data := t.TempDir()
	server := exec.Command("sleep", "600")
	server.Dir = data
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Process.Kill(); _ = server.Wait() })
	require.NoError(t, os.WriteFile(filepath.Join(data, "postmaster.pid"),
		[]byte(strconv.Itoa(server.Process.Pid)+"\n"), 0o600))
	addAll(t)
	g, err := guardclient.Open(ctx(t), guardclient.Config{Dir: t.TempDir(),
		Options: fence.Options{DataDir: data, Addresses: virtualAddresses()}})
	require.NoError(t, err)
	t.Cleanup(func() { end(g) })
	requireKept(t, "the server is not adopted yet")
	require.NoError(t, server.Process.Kill())
	_ = server.Wait()
	requireRemoved(t, 10*time.Second, "the server has exited")
}

// A missing capability is reported before it is needed.
func TestAddressesWithoutPrivileges(t *testing.T) {
	g, _, _ := openFor(t, "", fence.Options{Addresses: []netip.Addr{netip.MustParseAddr("10.77.0.1")}}, time.Hour)
	require.Eventually(t, func() bool {
		return strings.Contains(state(t, g).Problem, "CAP_NET_ADMIN") != pgtest.IsPrivilegedRun()
	}, 5*time.Second, 5*time.Millisecond)
}
