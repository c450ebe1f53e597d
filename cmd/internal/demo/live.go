package demo

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/postgres/wal"
)

// runInteractive displays the cluster's state and handles key presses.
func (c *cluster) runInteractive(ctx context.Context) error {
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
	message, last := "the cluster is ready", time.Now()
	tick := time.Tick(200 * time.Millisecond)
	for {
		c.draw(ctx, message, last)
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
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

// handleKey runs the command for a key press and returns a status message.
func (c *cluster) handleKey(ctx context.Context, k byte) string {
	l := c.leader(ctx)
	if l == nil && strings.ContainsRune("kpfs", rune(k)) {
		return "the cluster has no leader"
	}
	switch k {
	case 'k':
		return errorTextOr(l.killAllProcesses(ctx), "killed the machine of "+l.name+" (r restarts it)")
	case 'p':
		return errorTextOr(l.killPostgres(ctx), "killed PostgreSQL on "+l.name)
	case 'f':
		signalAll(memberProcesses(l.dir), syscall.SIGSTOP)
		time.AfterFunc(16*time.Second, func() { signalAll(memberProcesses(l.dir), syscall.SIGCONT) })
		return "froze " + l.name + " for 16 s, twice its ttl"
	case 's':
		go func() { _ = c.switchOver(l) }()
		return "switching over from " + l.name
	case 'r':
		for _, m := range c.members {
			if !m.isRunning() {
				return errorTextOr(c.restart(m), "restarted "+m.name)
			}
		}
		return "all members are running"
	}
	return ""
}

// errorTextOr returns the text of err, or success if err is nil.
func errorTextOr(err error, success string) string {
	if err != nil {
		return err.Error()
	}
	return success
}

func (c *cluster) draw(ctx context.Context, message string, since time.Time) {
	var b strings.Builder
	b.WriteString("\x1b[H\x1b[2J\x1b[1mpgregent\x1b[0m: three members, one writing client\r\n\r\n")
	fmt.Fprintf(&b, "  %-8s %-10s %-12s %-4s %-10s %s\r\n", "member", "role", "state", "TL", "lag", "reason")
	var end wal.LSN
	states := make([]admin.LiveStatus, len(c.members))
	up := make([]bool, len(c.members))
	for i, n := range c.members {
		states[i], up[i] = c.status(ctx, n)
		end = max(end, states[i].Position)
	}
	for i, n := range c.members {
		s := states[i]
		if !up[i] {
			fmt.Fprintf(&b, "  %-8s \x1b[31munreachable\x1b[0m\r\n", n.name)
			continue
		}
		role, lag := s.ServerRole, ""
		if s.Writable {
			role = "leader"
		} else if end > s.Received && s.Received > 0 {
			lag = fmt.Sprintf("%d B", end-s.Received)
		}
		state := cmp.Or(s.ReplicationState, string(s.State))
		fmt.Fprintf(&b, "  %-8s %-10s %-12s %-4d %-10s %s\r\n", n.name, role, state, s.Timeline, lag, s.Reason)
	}
	fmt.Fprintf(&b, "\r\n  writes %4d/s   longest outage since the last key: %v\r\n\r\n  %s\r\n",
		len(c.writer.acksSince(time.Now().Add(-time.Second))),
		roundDuration(c.writer.longestWriteOutage(since)), message)
	first := c.members[0]
	password, _ := first.password("monitor")
	fmt.Fprintf(&b, "  status page: %s/ui (signed by the demo's CA; user monitor, password %s)\r\n", first.url(), password)
	fmt.Fprintf(&b, "  commands:    pgregent explain -c %s\r\n", first.configFile())
	b.WriteString("\r\n  k kill the leader's machine   p kill its PostgreSQL   f freeze it   r restart a stopped " +
		"member   s switch over   q quit\r\n")
	_, _ = fmt.Fprint(c.out, b.String())
}
