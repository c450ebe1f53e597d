package fence

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"
)

// handle responds to one request, or passes it to the rules for a later response.
func (g *guard) handle(in incoming) {
	c, r := in.from, in.req
	if in.disconnected {
		_ = c.conn.Close()
		g.addresses.checked = false // the agent may have added an address just before it disconnected
		if g.agent == c {
			g.agent, g.idleSince = nil, g.clock.Now()
			if !c.leaving {
				g.rules.AgentLost(g.clock.Now())
			}
		}
		return
	}
	if r.Op == opHello && (g.agent == nil || g.agent == c || !Alive(g.agent.pid) || g.agent.disconnected()) {
		c.send(g.hello(c, r))
		return
	}
	if g.agent != c {
		pid := 0
		if g.agent != nil {
			pid = g.agent.pid
		}
		c.send(reply{ID: r.ID, PID: pid, Code: "in_use",
			Error: fmt.Sprintf("the guard is in use by the agent with PID %d; stop that agent, or give this member its own "+
				"state directory", pid)})
		_ = c.conn.Close()
		return
	}
	out, deferred := g.perform(c, r)
	if !deferred {
		out.ID = r.ID
		c.send(out)
	}
}

// disconnected reports whether the peer has closed the connection, even if its last requests and the EOF have not been
// read yet.
func (c *client) disconnected() bool {
	raw, err := c.conn.SyscallConn()
	if err != nil {
		return true
	}
	fds := []unix.PollFd{{Events: unix.POLLRDHUP}}
	err = raw.Control(func(fd uintptr) {
		fds[0].Fd = int32(fd)
		_, _ = unix.Poll(fds, 0)
	})
	return err != nil || fds[0].Revents != 0
}

// hello starts serving an agent. The previous agent, if any, is gone; a killed process keeps its socket open briefly.
func (g *guard) hello(c *client, r request) reply {
	if r.Version != protocolVersion {
		return reply{ID: r.ID, Code: code(ErrVersion), Error: fmt.Sprintf(
			"the guard uses protocol version %d and the agent version %d: stop PostgreSQL with the pgregent version that "+
				"started it, or kill the guard (PID %d), which also stops PostgreSQL",
			protocolVersion, r.Version, g.state.PID)}
	}
	if g.agent != nil && g.agent != c {
		_ = g.agent.conn.Close()
	}
	if err := g.configure(*r.Options); err != nil {
		return reply{ID: r.ID, Code: code(err), Error: err.Error()}
	}
	g.agent, g.exiting = c, false
	g.rules.AgentConnected(r.Options.awaitAgent())
	return reply{ID: r.ID}
}

// configure applies an agent's options. Those that affect a running server take effect at its next start.
func (g *guard) configure(o Options) error {
	if o.Program == "" {
		o.Program = "postgres"
	}
	namespace := g.options.PIDNamespace
	previous := g.options.Watchdog
	g.options = o
	g.addresses.checked = false
	if g.rules.Busy() {
		g.options.PIDNamespace = namespace
	} else if o.DataDir != "" {
		g.dir = o.DataDir
		if err := g.killPredecessorProcesses(); err != nil {
			return err
		}
	}
	if previous != o.Watchdog {
		g.watchdog.disarm()
		g.watchdog = newWatchdog(o.Watchdog)
	}
	g.updateGuarantee()
	return nil
}

// perform executes a request. deferred means that the rules respond later.
func (g *guard) perform(c *client, r request) (out reply, deferred bool) {
	var err error
	switch r.Op {
	case opState:
		return reply{State: g.report()}, false
	case opStart:
		out.PID, err = g.start(*r.Start)
	case opAdopt:
		err = g.adopt(r.PID)
	case opStop, opRetire, opClose:
		g.stop(r, waiter{to: c, id: r.ID})
		return reply{}, true
	case opOpen:
		err = g.open(*r.Term)
	case opExtend:
		err = g.extend(*r.Term)
	case opPromote:
		err = g.applyOrFail(g.rules.AllowPromote(g.clock.Now(), r.Epoch))
	case opLeave:
		c.leaving = true
	case opShutdown:
		if g.rules.Busy() {
			err = ErrRunning
			break
		}
		g.exiting = true // after standby.signal is written
	}
	if err != nil {
		return reply{Code: code(err), Error: err.Error()}, false
	}
	return out, false
}

// open opens an epoch unless a required watchdog fails.
func (g *guard) open(t Term) error {
	if err := g.rules.CheckOpen(t); err != nil {
		return err
	}
	if err := g.feed(t); err != nil {
		return err
	}
	return g.applyOrFail(g.rules.Open(g.clock.Now(), t))
}

// extend moves the deadline of the open epoch.
func (g *guard) extend(t Term) error {
	if err := g.applyOrFail(g.rules.Extend(g.clock.Now(), t)); err != nil {
		return err
	}
	return g.feed(t)
}

// stop stops the server and, if requested, closes the epoch.
func (g *guard) stop(r request, requester waiter) {
	s := g.rules.State()
	if p := s.Postmaster; s.Open && r.Epoch == s.Epoch && p.Running && !p.Primary &&
		isPrimary(g.dir, p.PID, g.lockFile) {
		g.onPrimary() // just promoted without the guard's permission
	}
	now := g.clock.Now()
	sessions := g.observeSessions(now)
	switch r.Op {
	case opStop:
		g.apply(g.rules.Stop(now, sessions, r.Mode, requester))
	case opRetire:
		g.apply(g.rules.Retire(now, sessions, r.Epoch, requester))
	case opClose:
		g.apply(g.rules.Close(now, sessions, r.Epoch, requester))
	}
}

// feed sends the watchdog a keepalive. While the cluster is paused there is no deadline, so it disarms the watchdog.
func (g *guard) feed(t Term) error {
	if t.Paused(g.clock.Now()) {
		g.watchdog.disarm()
		g.updateGuarantee()
		return nil
	}
	was := g.watchdog.active()
	err := g.watchdog.feed(t)
	required := g.options.Watchdog.Mode == WatchdogRequired
	if errors.Is(err, fs.ErrNotExist) && !required {
		err = nil // this host has no watchdog device
	}
	g.setProblem(&g.problems.watchdog, err)
	if was != g.watchdog.active() {
		g.updateGuarantee()
	}
	if err != nil && required {
		return fmt.Errorf("%w: %w", ErrWatchdog, err)
	}
	return nil
}
