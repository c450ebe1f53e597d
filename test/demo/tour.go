package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// tourStep is an action on the leader. In its description, OLD and NEW stand for the leader before and after.
type tourStep struct {
	name, description string
	maxOutage         time.Duration // maximum write outage
	do                func(l *lab.Node) error
}

// runTour runs the scripted failures in order. It returns an error if a step fails.
func (c *cluster) runTour(ctx context.Context) error {
	began := time.Now()
	fmt.Println("three pgregent nodes, one etcd server, one client that inserts continuously; ttl 8 s, asynchronous replication")
	if err := c.awaitHealthy(ctx, 30*time.Second); err != nil {
		return err
	}
	printStep("bootstrap", "a leader and two streaming replicas after %v", roundDuration(time.Since(began)))
	if err := c.startWriter(ctx); err != nil {
		return err
	}
	if err := lab.Await(ctx, 10*time.Second, "writes succeed", func() bool {
		return c.writer.HasResumed(began)
	}); err != nil {
		return err
	}
	for _, s := range []tourStep{
		{"switchover", "from OLD to NEW", 2 * time.Second, func(l *lab.Node) error { return requestSwitchover(ctx, l) }},
		{"PostgreSQL killed", "on OLD, restarted in place", 3 * time.Second, func(l *lab.Node) error {
			defer lab.Sleep(ctx, 50*time.Millisecond) // Backends briefly outlive the postmaster and still commit.
			return syscall.Kill(lab.PostmasterPID(l.DataDir), syscall.SIGKILL)
		}},
		{"leader stopped", "OLD shut down gracefully and handed over", 3 * time.Second, func(l *lab.Node) error {
			return l.Stop(30 * time.Second)
		}},
	} {
		l, text, err := c.runStep(ctx, s)
		if err != nil {
			return err
		}
		printStep(s.name, "%s", text)
		if _, err := c.restartNode(ctx, l); err != nil {
			return err
		}
	}
	missing, err := c.writer.LostWrites(ctx)
	if err != nil {
		return err
	}
	printStep("count", "acknowledged writes lost so far: %d", missing)
	if missing > 0 {
		return errors.New("acknowledged writes were lost in planned operations")
	}
	if err := c.loseMachine(ctx); err != nil {
		return err
	}
	printStep("done", "in %v", roundDuration(time.Since(began)))
	return nil
}

func (c *cluster) loseMachine(ctx context.Context) error {
	l, text, err := c.runStep(ctx, tourStep{"machine failure", "OLD killed, NEW promoted",
		10 * time.Second, func(l *lab.Node) error {
			l.KillMachine()
			return nil
		}})
	if err != nil {
		return err
	}
	missing, err := c.writer.LostWrites(ctx)
	if err != nil {
		return err
	}
	printStep("machine failure", "%s; acknowledged writes lost: %d", text, missing)
	took, err := c.restartNode(ctx, l)
	if err != nil {
		return err
	}
	printStep("rejoin", "%s streams again %v after its restart", l.Name, roundDuration(took))
	return nil
}

func printStep(step, format string, args ...any) {
	fmt.Printf("%-18s %s\n", step, fmt.Sprintf(format, args...))
}

func roundDuration(d time.Duration) time.Duration { return d.Round(10 * time.Millisecond) }

// runStep runs a step and waits until writes resume. It returns the previous leader and a description of the outcome.
func (c *cluster) runStep(ctx context.Context, s tourStep) (l *lab.Node, text string, err error) {
	if err := lab.AwaitFailsafeList(ctx, c.nodes); err != nil {
		return nil, "", err
	}
	began := time.Now()
	if l = c.leader(ctx); l == nil {
		return nil, "", errors.New("the cluster has no leader")
	}
	if err := s.do(l); err != nil {
		return nil, "", err
	}
	again := time.Now()
	if err := lab.Await(ctx, s.maxOutage+20*time.Second, "writes succeed again", func() bool {
		return c.writer.HasResumed(again)
	}); err != nil {
		return nil, "", err
	}
	outage := c.writer.longestOutage(began)
	if outage > s.maxOutage {
		return nil, "", fmt.Errorf("the write outage was %v, more than %v", roundDuration(outage), s.maxOutage)
	}
	next := c.leader(ctx)
	if next == nil {
		return nil, "", errors.New("the cluster has no leader")
	}
	return l, fmt.Sprintf("%s, write outage %v", strings.NewReplacer("OLD", l.Name, "NEW", next.Name).Replace(s.description),
		roundDuration(outage)), nil
}

// restartNode restarts a node if it has exited and returns the time until the cluster is healthy.
func (c *cluster) restartNode(ctx context.Context, n *lab.Node) (time.Duration, error) {
	began := time.Now()
	if n.PID() == 0 {
		if err := n.Start(); err != nil {
			return 0, err
		}
	}
	err := c.awaitHealthy(ctx, 30*time.Second)
	return time.Since(began), err
}
