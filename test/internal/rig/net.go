package rig

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/internal/testing/pgtest"
)

// Net simulates a wide-area network: one Namespace per site, connected by links with latency. The test process
// is in site 0. Site i uses 10.i.0.0/16. Net requires the environment of MainPrivileged: CAP_NET_ADMIN,
// CAP_SYS_ADMIN, CAP_DAC_OVERRIDE and a private network namespace. Namespaces and devices disappear with the processes
// that use them.
type Net struct {
	namespaces   []*Namespace
	delay        func(a, b int) time.Duration
	lossPerMille atomic.Int32 // packet loss per thousand
	isCut        atomic.Pointer[func(a, b int) bool]
	done         chan struct{}
	workers      sync.WaitGroup
}

// Namespace is a network namespace: a site of a Net, or a machine on a switch.
type Namespace struct {
	number            int
	namespace, device *os.File
	disconnected      atomic.Bool
	bridgePort        string       // bridge port, for a machine on a switch
	cutFrom           []*Namespace // machines that Partition has made unreachable
}

type packet struct {
	deliverAt time.Time
	data      []byte
}

// NewNet creates a network whose place i has the addresses 10.i.0.1 to 10.i.0.9. delay returns the one-way latency
// between two sites.
func NewNet(t testing.TB, sites int, delay func(a, b int) time.Duration) *Net {
	t.Helper()
	n := &Net{delay: delay, done: make(chan struct{})}
	t.Cleanup(n.close)
	for i := range sites {
		var p *Namespace
		var err error
		onDedicatedThread(func() { p, err = newNamespace(i) })
		require.NoError(t, err, "a network namespace with a TUN device")
		n.namespaces = append(n.namespaces, p)
	}
	for from := range sites {
		lines := map[int]chan packet{}
		for to := range sites {
			if to != from {
				lines[to] = make(chan packet, 1<<14)
				n.workers.Go(func() { n.deliverPackets(lines[to], n.namespaces[from], n.namespaces[to]) })
			}
		}
		n.workers.Go(func() { n.collectPackets(from, lines) })
	}
	return n
}

func (n *Net) close() {
	close(n.done)
	for _, p := range n.namespaces {
		_ = p.device.Close()
		_ = p.namespace.Close()
	}
	n.workers.Wait()
}

func newNamespace(i int) (*Namespace, error) {
	if i > 0 {
		if err := errors.Join(unix.Unshare(unix.CLONE_NEWNET), pgtest.LoopbackUp()); err != nil {
			return nil, err
		}
	}
	namespace, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("/dev/net/tun: %w", err)
	}
	r, err := unix.NewIfreq("line")
	if err != nil {
		return nil, err
	}
	r.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := errors.Join(unix.IoctlIfreq(fd, unix.TUNSETIFF, r), configureDevice(i),
		unix.SetNonblock(fd, true)); err != nil {
		return nil, err
	}
	return &Namespace{number: i, namespace: namespace, device: os.NewFile(uintptr(fd), "tun")}, nil
}

// configureDevice assigns the device's addresses, brings it up, and routes 10.0.0.0/8 through it.
func configureDevice(site int) error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(s) }()
	set := func(name string, what uint, value []byte) error {
		r, err := unix.NewIfreq(name)
		switch {
		case err != nil:
		case what == unix.SIOCSIFFLAGS:
			r.SetUint16(unix.IFF_UP)
		case what == unix.SIOCSIFTXQLEN: // this process may be slow to read packets
			r.SetUint32(1 << 14)
		default:
			err = r.SetInet4Addr(value)
		}
		if err == nil {
			err = unix.IoctlIfreq(s, what, r)
		}
		if err != nil {
			return fmt.Errorf("interface %s: %w", name, err)
		}
		return nil
	}
	all := []error{set("line", unix.SIOCSIFTXQLEN, nil), set("line", unix.SIOCSIFADDR, []byte{10, byte(site), 0, 1}),
		set("line", unix.SIOCSIFNETMASK, []byte{255, 0, 0, 0}), set("line", unix.SIOCSIFFLAGS, nil)}
	for host := byte(2); host < 10; host++ {
		all = append(all, set(fmt.Sprintf("line:%d", host), unix.SIOCSIFADDR, []byte{10, byte(site), 0, host}))
	}
	return errors.Join(all...)
}

// collectPackets reads the packets that leave a place and queues them for delivery.
func (n *Net) collectPackets(from int, lines map[int]chan packet) {
	for {
		data := make([]byte, 2048)
		size, err := n.namespaces[from].device.Read(data)
		if err != nil {
			return
		}
		const destination = 16 // offset in the IPv4 header
		if size < destination+4 || data[0]>>4 != 4 || data[destination] != 10 {
			continue
		}
		to := int(data[destination+1])
		if lines[to] == nil {
			continue
		}
		select {
		case lines[to] <- packet{time.Now().Add(n.delay(from, to)), data[:size]}:
		default: // the queue is full
		}
	}
}

// deliverPackets writes queued packets to their destination when they are due.
func (n *Net) deliverPackets(line chan packet, from, to *Namespace) {
	for {
		select {
		case <-n.done:
			return
		case p := <-line:
			if wait := time.Until(p.deliverAt); wait > 0 {
				select {
				case <-n.done:
					return
				case <-time.After(wait):
				}
			}
			if n.connects(from, to) && rand.Int32N(1000) >= n.lossPerMille.Load() {
				_, _ = to.device.Write(p.data)
			}
		}
	}
}

func (n *Net) connects(from, to *Namespace) bool {
	if isCut := n.isCut.Load(); isCut != nil && *isCut != nil && (*isCut)(from.number, to.number) {
		return false
	}
	return !from.disconnected.Load() && !to.disconnected.Load()
}

// CutLinks drops the packets from place a to place b if isCut returns true. It replaces the previous function; nil
// restores all links.
func (n *Net) CutLinks(isCut func(a, b int) bool) { n.isCut.Store(&isCut) }

// Namespace returns place i.
func (n *Net) Namespace(i int) *Namespace { return n.namespaces[i] }

// SetPacketLoss sets the packet loss rate, in packets per thousand.
func (n *Net) SetPacketLoss(perMille int32) { n.lossPerMille.Store(perMille) }

// SetDisconnected sets whether all packets to and from the place are dropped.
func (p *Namespace) SetDisconnected(on bool) { p.disconnected.Store(on) }

// Address returns the place's i-th address, starting at 1.
func (p *Namespace) Address(i int) string { return fmt.Sprintf("10.%d.0.%d", p.number, i) }

// start starts a command in the place, or in the current namespace if p is nil.
func (p *Namespace) start(cmd *exec.Cmd) (err error) {
	if p == nil {
		return cmd.Start()
	}
	onDedicatedThread(func() {
		if err = p.Enter(); err == nil {
			err = cmd.Start()
		}
	})
	return err
}

// onDedicatedThread runs f on a dedicated OS thread, which is then discarded.
func onDedicatedThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		f()
	}()
	<-done
}

// Do runs f on a dedicated thread in the place, with the privileges of this process.
func (p *Namespace) Do(f func() error) (err error) {
	onDedicatedThread(func() {
		if err = unix.Setns(int(p.namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			err = f()
		}
	})
	return err
}

// Enter moves the calling thread into the place and drops the privileges of processes that it starts. The caller must
// have locked the thread and must never unlock it.
func (p *Namespace) Enter() error {
	return errors.Join(unix.Setns(int(p.namespace.Fd()), unix.CLONE_NEWNET),
		unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0),
		unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_RAISE, unix.CAP_SYS_NICE, 0, 0)) // as in the systemd unit
}
