package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// bench runs scenarios.
type bench struct {
	options
	dir    string // root directory for all files
	rec    *record
	base   *record // results of another daemon, or nil
	held   *cluster
	failed []string
	traced map[string][]event
}

// scenario is one benchmark.
type scenario struct {
	name  string
	times times
	once  bool            // too slow to repeat
	bare  []baselineSteps // measured before each repetition
	// rep runs one repetition on a healthy cluster under write load. If cold is set, the cluster is not started yet.
	rep  func(ctx context.Context, b *bench, name string, c *cluster) error
	cold bool
}

// baselineSteps is a baseline measurement: the scenario's steps without a daemon.
type baselineSteps struct {
	name, note string
	measure    func(ctx context.Context, b *bench) (seconds float64, err error)
}

// errNotAvailable reports that the daemon does not support a scenario.
var errNotAvailable = errors.New("not available")

// unknown returns NaN, which stands for a value that could not be measured.
func unknown() float64 { return math.NaN() }

// daemon returns the command line that runs the daemon with a configuration file.
func (b *bench) daemon(file string) []string {
	if b.against == "" {
		return []string{filepath.Join(b.bin, "pgregent"), "run", file}
	}
	if !strings.Contains(b.against, "{config}") {
		return append(strings.Fields(b.against), file)
	}
	return strings.Fields(strings.ReplaceAll(b.against, "{config}", file))
}

// measure runs the scenarios in sequence. Failed repetitions are reported and excluded from the results.
func (b *bench) measure(ctx context.Context, chosen []scenario) {
	b.traced = map[string][]event{}
	for _, s := range chosen {
		if b.times != (times{}) && s.times != idleTimes {
			s.times = b.times
		}
		n := b.n
		if s.once {
			n = 1
		}
		for i := range n {
			if ctx.Err() != nil {
				b.failed = append(b.failed, "interrupted")
				return
			}
			began := time.Now()
			err := b.repeat(ctx, s)
			if errors.Is(err, errNotAvailable) {
				b.rec.Missing = append(b.rec.Missing, s.name+": "+
					strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), errNotAvailable.Error()+": ")), " "))
				break
			}
			fmt.Fprintf(os.Stderr, "%s %d/%d: %v\n", s.name, i+1, n, time.Since(began).Round(10*time.Millisecond))
			if err != nil {
				b.failed = append(b.failed, fmt.Sprintf("%s, repetition %d: %v", s.name, i+1, err))
				fmt.Fprintln(os.Stderr, "failed:", err)
				b.release()
			}
		}
	}
}

// repeat runs one repetition of a scenario.
func (b *bench) repeat(ctx context.Context, s scenario) error {
	for _, bare := range s.bare {
		v, err := bare.measure(ctx, b)
		if err != nil {
			return fmt.Errorf("baseline: %w", err)
		}
		b.rec.add(s.name, bare.name, kindBaseline, "s", v).Note = bare.note
	}
	if s.cold {
		b.release()
		c, err := b.newCluster(s.times)
		if err != nil {
			return err
		}
		b.held = c
		return s.rep(ctx, b, s.name, c)
	}
	c, err := b.ready(ctx, s.times)
	if err != nil {
		return err
	}
	return s.rep(ctx, b, s.name, c)
}

// ready returns a healthy cluster with the given timings and a new writer. It reuses the previous cluster if possible.
func (b *bench) ready(ctx context.Context, t times) (*cluster, error) {
	if c := b.held; c != nil && c.times == t {
		if c.writer != nil {
			c.writer.Stop()
		}
		if _, err := c.awaitHealthy(ctx, 30*time.Second); err == nil {
			return c, errors.Join(c.startWriter(ctx), c.awaitFailsafeList(ctx))
		}
	}
	b.release()
	c, err := b.newCluster(t)
	if err != nil {
		return nil, err
	}
	b.held = c
	if _, err := c.start(ctx); err != nil {
		return nil, err
	}
	lab.Sleep(ctx, time.Second) // Keep the I/O that follows the base backups out of the measurement.
	return c, c.awaitFailsafeList(ctx)
}

// release shuts down the cluster that was kept for reuse.
func (b *bench) release() {
	if b.held != nil {
		b.held.close()
		b.held = nil
	}
}

// trace keeps the daemons' log events of the first repetition, or of the latest unusually slow one.
func (b *bench) trace(name string, since time.Time, events []event, long bool) {
	if _, ok := b.traced[name]; ok && !long {
		return
	}
	b.traced[name] = events
	if b.traces {
		for _, e := range events {
			fmt.Fprintf(os.Stderr, "  %8.3f %s %s\n", e.At.Sub(since).Seconds(), e.Node, e.Text)
		}
	}
}
