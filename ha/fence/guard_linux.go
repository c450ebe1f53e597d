package fence

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/fencerules"
)

// Main runs the guard and does not return if this process was started as one. Otherwise it returns immediately. Call it
// first in main, because everything before it also runs in the guard.
func Main() {
	mainCalled.Store(true)
	dir := os.Getenv(guardEnv)
	if dir == "" {
		return
	}
	err := lockMainThread()
	_ = os.Unsetenv(guardEnv)
	if err == nil {
		err = serve(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, time.Now().Format(time.RFC3339), "guard:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// lockMainThread locks the caller to the main thread, to which the postmaster's orphans are reparented. If the
// goroutine has already moved to another thread, the process re-executes itself.
func lockMainThread() error {
	runtime.LockOSThread()
	if unix.Gettid() == os.Getpid() {
		return nil
	}
	return syscall.Exec("/proc/self/exe", os.Args, os.Environ())
}

// guard is the state of the guard process. One goroutine owns it, and stays on the main thread because PDEATHSIG is
// tied to the thread that created the child. Other goroutines read the socket or do file I/O, and send their results to
// it.
//
// The main goroutine never blocks on disk I/O while a primary runs (invariant I21); it opens what it needs beforehand.
type guard struct {
	dir             string // the data directory
	stateDir        string // Config.Dir
	rules           *fencerules.Machine
	state           State // excludes the fields that the rules hold; see report
	options         Options
	problems        problemSet
	clock           dcs.Clock
	requests        chan incoming
	agent           *client
	timer           dcs.Timer
	kernel          kernelTimer
	cgroup          *cgroup
	starts          int
	admission       *admission
	watchdog        *watchdog
	frozen          *freezer        // non-nil while sessions are being frozen
	signaled        map[int]bool    // processes that were sent SIGKILL
	foreign         *foreign        // the postmaster, when it is not a child
	serverCtx       context.Context // canceled when the server is gone
	cancelServerCtx context.CancelFunc
	completions     chan func() // results of background work, run on the main goroutine
	writingSignal   bool        // standby.signal is not written yet
	watching        bool        // polling for an unauthorized promotion
	lockFile        os.FileInfo // postmaster.pid as it was before the postmaster was started
	idleSince       time.Duration
	releaserPID     atomic.Int64 // the running Options.Release process; 0 if none
	addresses       addresses
	exiting         bool // exit once no work remains
}

type client struct {
	conn    *net.UnixConn
	pid     int
	leaving bool // it has announced a clean disconnect
}

type incoming struct {
	from         *client
	req          request
	disconnected bool
}

// waiter identifies a request that the rules answer later.
type waiter struct {
	to *client
	id uint64
}

func serve(dir string) error {
	cpus := runtime.GOMAXPROCS(2) // the previous value is the number of usable CPUs
	debug.SetGCPercent(20)
	debug.SetMemoryLimit(24 << 20)
	held, err := lock(dir)
	if err != nil {
		return err
	}
	defer func() { _ = held.Close() }() // keeps the file referenced, so that its finalizer does not release the lock
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("become a child subreaper: %w", err)
	}
	// Not signal.Ignore, because children inherit ignored signals.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	l, err := listen(dir)
	if err != nil {
		return err
	}
	g := &guard{stateDir: dir, rules: fencerules.New(cpus), clock: dcs.Boottime(), requests: make(chan incoming, 16),
		completions: make(chan func(), 1)}
	g.idleSince = g.clock.Now()
	g.state = State{Version: protocolVersion, PID: os.Getpid(), Nonce: rand.Text(), BootID: bootID()}
	if g.state.PreviousNonces, err = rememberNonce(dir, g.state.Nonce); err != nil {
		return err
	}
	protect()
	dropAmbient()
	closeInheritedOnExec()
	g.problems.kernel = errorText(g.kernel.create())
	go watchWallClock(g.clock, func(by time.Duration) {
		g.completions <- func() { g.apply(g.rules.ClockJumped(g.clock.Now(), by)) }
	})
	g.updateGuarantee()
	// The garbage collector allocates its own structures in its first cycles. Run them now, so that fencing needs no
	// additional memory later.
	for range 4 {
		runtime.GC()
	}
	go g.accept(l)
	g.loop()
	g.cgroup.remove()
	_ = withSocketPath(dir, os.Remove)
	return nil
}

// lock makes this the only guard of the directory. It retries because the previous guard may be exiting.
func lock(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	for tries := 0; ; tries++ {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if tries == 100 {
			return nil, fmt.Errorf("another guard is running in %s: %w", dir, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// rememberNonce durably adds the nonce to the directory's list and returns the earlier ones. No server runs yet, so it
// may block.
func rememberNonce(dir, nonce string) (earlier []string, err error) {
	path := filepath.Join(dir, noncesName)
	if b, err := os.ReadFile(path); err == nil {
		earlier = strings.Fields(string(b))
	}
	earlier = earlier[max(0, len(earlier)-maxNonces):]
	text := strings.Join(append(slices.Clone(earlier), nonce), "\n") + "\n"
	if err := errors.Join(os.WriteFile(path+".tmp", []byte(text), 0o600), syncDir(path+".tmp")); err != nil {
		return nil, err
	}
	return earlier, errors.Join(os.Rename(path+".tmp", path), syncDir(dir))
}

func bootID() string {
	b, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(b))
}

func listen(dir string) (*net.UnixListener, error) {
	var l *net.UnixListener
	err := withSocketPath(dir, func(path string) (err error) {
		_ = os.Remove(path) // we hold the lock, so no guard uses it
		l, err = net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil {
			return err
		}
		l.SetUnlinkOnClose(false)
		return os.Chmod(path, 0o600)
	})
	return l, err
}

// accept accepts connections from the same user only, and starts a reader for each.
func (g *guard) accept(l *net.UnixListener) {
	for {
		conn, err := l.AcceptUnix()
		if err != nil {
			return
		}
		cred, err := peer(conn)
		if err != nil || int(cred.Uid) != os.Geteuid() {
			_ = conn.Close()
			continue
		}
		go g.readClient(&client{conn: conn, pid: int(cred.Pid)})
	}
}

func peer(conn *net.UnixConn) (*unix.Ucred, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var cred *unix.Ucred
	var inner error
	err = raw.Control(func(fd uintptr) {
		cred, inner = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	return cred, errors.Join(err, inner)
}

func (g *guard) readClient(c *client) {
	s := bufio.NewScanner(c.conn)
	s.Buffer(make([]byte, 4096), maxMessage)
	for s.Scan() {
		r, err := parseRequest(s.Bytes())
		if err != nil && r.ID != 0 {
			c.send(reply{ID: r.ID, Error: err.Error()})
			continue
		}
		if err != nil {
			break // protocol violation
		}
		g.requests <- incoming{from: c, req: r}
	}
	g.requests <- incoming{from: c, disconnected: true}
}

func (g *guard) loop() {
	// The runtime would let a megabyte of garbage accumulate, which is more than the live heap. A 1 ms collection every
	// 30 seconds keeps the guard at its initial size.
	const collectEvery = 6
	children := make(chan os.Signal, 16)
	signal.Notify(children, syscall.SIGCHLD)
	tick, ticks := time.NewTicker(5*time.Second), 0
	for ended := false; !ended; {
		g.arm()
		var due <-chan struct{}
		if g.timer != nil {
			due = g.timer.C()
		}
		select {
		case in := <-g.requests:
			g.handle(in)
		case <-children:
		case <-due:
			g.step()
		case complete := <-g.completions:
			complete()
		case <-tick.C:
			g.checkIdle()
			g.addresses.checked = false
			if ticks++; ticks%collectEvery == 1 {
				go runtime.GC()
			}
		}
		g.reap()
		g.reconcileAddresses()
		ended = g.exiting && !g.writingSignal && !g.rules.Busy() && g.addresses.settled()
	}
}

// checkIdle makes the guard exit after idleExit without a server or an agent.
func (g *guard) checkIdle() {
	if g.agent != nil || g.rules.Busy() || g.writingSignal {
		g.idleSince = g.clock.Now()
	}
	g.exiting = g.exiting || g.clock.Now()-g.idleSince > idleExit
}

// report returns the State sent to the agent.
func (g *guard) report() *State {
	s, r := g.state, g.rules.State()
	s.Epoch = r.Epoch
	s.Open = r.Open
	s.Deadline = r.Deadline
	s.Postmaster = r.Postmaster
	s.Orphans = r.Orphans
	s.LastExit = r.LastExit
	return &s
}

func (g *guard) push(e Event) {
	if g.agent != nil {
		g.agent.send(reply{Event: &e})
	}
}

// send disconnects an agent that does not read, so that it never blocks the guard for long.
func (c *client) send(r reply) {
	b, err := json.Marshal(r)
	if err != nil {
		return
	}
	_ = c.conn.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
	if _, err := c.conn.Write(append(b, '\n')); err != nil {
		_ = c.conn.Close()
	}
}
