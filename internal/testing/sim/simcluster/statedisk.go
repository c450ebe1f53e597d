package simcluster

import (
	"context"
	"io/fs"
	"time"
)

// stateFiles is the agent's state directory. It is on a disk of its own, whose writes can be slow or hang.
type stateFiles struct{ n *Node }

func (f stateFiles) Load(name string) ([]byte, error) {
	b, ok := f.n.stateFiles[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return b, nil
}

// Save ignores its context, as a system call does. A write is lost if the agent is killed before it returns.
func (f stateFiles) Save(ctx context.Context, name string, b []byte) error {
	n, a := f.n, f.n.agent
	if delay := max(n.stateDiskHungUntil-n.w.now, n.stateDiskDelay); delay > 0 {
		defer a.checkLoopNotBlockedByDisk(noTimeout)()
		a.stateWriteStarts = append(a.stateWriteStarts, n.clock())
		_ = a.host.sleep(context.Background(), delay)
		a.stateWriteStarts = a.stateWriteStarts[1:]
	}
	return dataFiles{f}.Save(ctx, name, b)
}

// dataFiles holds the agent's files in the data directory. The model keeps them with those of the state directory, but
// their writes are never delayed.
type dataFiles struct{ stateFiles }

func (f dataFiles) Save(_ context.Context, name string, b []byte) error {
	f.n.agent.checkSchedulerYielded("Disk.Save")
	if f.n.stateFiles == nil {
		f.n.stateFiles = map[string][]byte{}
	}
	f.n.stateFiles[name] = b
	return nil
}

// checkLoopNotBlockedByDisk checks I21 for disks: while the state directory is slow or hung, the HA loop of a leader
// waits no longer than it has decided to, except for other dependencies. It is called before a wait with the given
// timeout, and the result is called afterwards.
func (a *agent) checkLoopNotBlockedByDisk(timeout time.Duration) (end func()) {
	n := a.n
	isDelayed := n.stateDiskHungUntil > n.w.now || n.stateDiskDelay > 0
	isLeaderLoop := a.loop != nil && a.host.current == a.loop && a.guard.hasOpenEpoch()
	if !isDelayed || !isLeaderLoop {
		return func() {}
	}
	began, beganOnClock := n.w.now, n.clock()
	return func() {
		waited := min(n.clock()-beganOnClock, timeout)
		wasFrozen := a.frozenUntil > began
		if waited > max(a.lastWake, time.Second) && !wasFrozen {
			n.w.reportViolation("I21", "the HA loop of the leader %s waited %v for its disk", n.host, waited)
		}
	}
}
