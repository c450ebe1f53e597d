package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/postgres/wal"
	"github.com/pgregent/pgregent/test/internal/lab"
)

// runInteractive displays the cluster's state and handles key presses.
func (c *cluster) runInteractive(ctx context.Context) error {
	fmt.Println("starting three nodes ...")
	began := time.Now()
	if err := c.awaitHealthy(ctx, 60*time.Second); err != nil {
		return err
	}
	if err := c.startWriter(ctx); err != nil {
		return err
	}
	old, err := term.MakeRaw(int(os.Stdin.Fd()))
	if err != nil {
		return err
	}
	defer func() { _ = term.Restore(int(os.Stdin.Fd()), old) }()
	keys := make(chan byte, 8)
	go func() {
		b := make([]byte, 1)
		for {
			if n, err := os.Stdin.Read(b); err != nil || n == 0 {
				close(keys)
				return
			}
			keys <- b[0]
		}
	}()
	message, last := fmt.Sprintf("bootstrapped in %v", roundDuration(time.Since(began))), time.Now()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		c.draw(ctx, message, last)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case k, ok := <-keys:
			if !ok || k == 'q' || k == 3 { // Ctrl-C arrives as a key in raw mode
				return nil
			}
			if text := c.handleKey(ctx, k); text != "" {
				message, last = text, time.Now()
			}
		}
	}
}

// handleKey runs the command for a key press, concurrently with drawing, and returns a status message.
func (c *cluster) handleKey(ctx context.Context, k byte) string {
	l := c.leader(ctx)
	if l == nil && strings.ContainsRune("kpfs", rune(k)) {
		return "the cluster has no leader"
	}
	switch k {
	case 'k':
		l.KillMachine()
		return "killed the machine of " + l.Name + " (r restarts it)"
	case 'p':
		_ = syscall.Kill(lab.PostmasterPID(l.DataDir), syscall.SIGKILL)
		return "killed PostgreSQL on " + l.Name
	case 'f':
		signalNode(l, syscall.SIGSTOP)
		time.AfterFunc(16*time.Second, func() { signalNode(l, syscall.SIGCONT) })
		return "froze " + l.Name + " for 16 s, twice its ttl"
	case 's':
		go func() { _ = requestSwitchover(ctx, l) }()
		return "switching over from " + l.Name
	case 'r':
		for _, n := range c.nodes {
			if n.PID() == 0 {
				if err := n.Start(); err != nil {
					return err.Error()
				}
				return "restarted " + n.Name
			}
		}
		return "all nodes are running"
	}
	return ""
}

func (c *cluster) draw(ctx context.Context, message string, since time.Time) {
	var b strings.Builder
	b.WriteString("\x1b[H\x1b[2J\x1b[1mpgregent\x1b[0m: three nodes, one etcd server, one writing client\r\n\r\n")
	fmt.Fprintf(&b, "  %-8s %-10s %-12s %-4s %-10s %s\r\n", "member", "role", "state", "TL", "lag", "reason")
	var end wal.LSN
	states := make([]rest.Status, len(c.nodes))
	up := make([]bool, len(c.nodes))
	for i, n := range c.nodes {
		states[i], up[i] = c.status(ctx, n)
		end = max(end, states[i].Location)
	}
	for i, n := range c.nodes {
		s := states[i]
		if !up[i] {
			fmt.Fprintf(&b, "  %-8s \x1b[31munreachable\x1b[0m\r\n", n.Name)
			continue
		}
		role, lag := s.Role, ""
		if s.Pgregent.Writable {
			role = "leader"
		} else if end > s.Received && s.Received > 0 {
			lag = fmt.Sprintf("%d B", end-s.Received)
		}
		state := s.State
		if s.ReplicationState != "" {
			state = s.ReplicationState
		}
		fmt.Fprintf(&b, "  %-8s %-10s %-12s %-4d %-10s %s\r\n", n.Name, role, state, s.Timeline, lag, s.Pgregent.Reason)
	}
	fmt.Fprintf(&b, "\r\n  writes %4d/s   longest outage since the last key: %v\r\n\r\n  %s\r\n", c.writer.writesPerSecond(),
		roundDuration(c.writer.longestOutage(since)), message)
	fmt.Fprintf(&b, "  status page: http://127.0.0.1:%d/ui (every member serves it)\r\n", c.nodes[0].APIPort)
	b.WriteString("\r\n  k kill the leader's machine   p kill its PostgreSQL   f freeze it   r restart a stopped " +
		"node   s switch over   q quit\r\n")
	_, _ = os.Stdout.WriteString(b.String())
}
