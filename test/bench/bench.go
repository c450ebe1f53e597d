package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

// bench runs scenarios.
type bench struct {
	options
	dir               string // root directory for all files
	results           *results
	comparisonResults *results // results of another daemon, or nil
	reusableCluster   *cluster
	failures          []string
	traced            map[string][]logEvent
	jsonOutput        *os.File // nil without -json
	began             time.Time
	loadBefore        float64 // load average at the start
}

// scenario is one benchmark with an empty database.
type scenario struct {
	name        string
	timings     haTimings
	runOnlyOnce bool            // too slow to repeat
	baselines   []baselineSteps // measured before each repetition
	// runRepetition runs one repetition on a healthy cluster under write load. If cold is set, the cluster is not
	// started yet.
	runRepetition         func(ctx context.Context, b *bench, name string, c *cluster) error
	needsUnstartedCluster bool
}

// baselineSteps is a baseline measurement: the scenario's steps without a daemon.
type baselineSteps struct {
	name, note string
	measure    func(ctx context.Context, b *bench) (seconds float64, err error)
}

// errNotAvailable reports that the daemon does not support a scenario.
var errNotAvailable = errors.New("not available")

// unknownValue returns NaN, which stands for a value that could not be measured.
func unknownValue() float64 { return math.NaN() }

// emptyDatabaseDaemon returns the daemon that -empty measures.
func (b *bench) emptyDatabaseDaemon() contender {
	if len(b.otherDaemons) > 0 {
		return b.otherDaemons[0]
	}
	return b.contenders()[0]
}

// runEmptyDatabase runs the scenarios of -empty and reports the results.
func (b *bench) runEmptyDatabase(ctx context.Context) error {
	defer b.closeReusableCluster()
	b.runScenarios(ctx)
	b.results.computeStatistics()
	daemon := b.emptyDatabaseDaemon().Name
	b.printHeading(fmt.Sprintf("%s, %d sessions of load", daemon, b.loadSessions))
	fmt.Print(b.results.formatTable())
	if overBudget := b.results.overBudget(); len(overBudget) > 0 {
		fmt.Println("\nover budget:")
		for _, f := range overBudget {
			fmt.Printf("  %s, %s: %s, at most %s\n", f.Scenario, f.Name, formatValue(f.Median, f.Unit),
				formatValue(f.Max, f.Unit))
		}
	}
	return b.writeJSON(jsonReport{Daemon: daemon, results: b.results})
}

// runScenarios runs the scenarios in sequence. Failed repetitions are reported and excluded from the results.
func (b *bench) runScenarios(ctx context.Context) {
	for _, s := range scenarios(b.options) {
		if !b.isSelected(s.name) {
			continue
		}
		if b.timings != (haTimings{}) && s.timings != idleTimings {
			s.timings = b.timings
		}
		n := b.repetitions
		if s.runOnlyOnce {
			n = 1
		}
		for i := range n {
			if ctx.Err() != nil {
				b.failures = append(b.failures, "interrupted")
				return
			}
			began := time.Now()
			err := b.runRepetition(ctx, s)
			if errors.Is(err, errNotAvailable) {
				b.results.SkippedScenarios = append(b.results.SkippedScenarios, s.name+": "+
					strings.Join(strings.Fields(strings.TrimPrefix(err.Error(), errNotAvailable.Error()+": ")), " "))
				break
			}
			fmt.Fprintf(os.Stderr, "%s %d/%d: %v\n", s.name, i+1, n, time.Since(began).Round(10*time.Millisecond))
			if err != nil {
				b.failures = append(b.failures, fmt.Sprintf("%s, repetition %d: %v", s.name, i+1, err))
				fmt.Fprintln(os.Stderr, "failed:", err)
				b.closeReusableCluster()
			}
		}
	}
}

// runRepetition runs one repetition of a scenario.
func (b *bench) runRepetition(ctx context.Context, s scenario) error {
	for _, bare := range s.baselines {
		v, err := bare.measure(ctx, b)
		if err != nil {
			return fmt.Errorf("baseline: %w", err)
		}
		b.results.add(s.name, bare.name, kindBaseline, "s", v).Note = bare.note
	}
	if s.needsUnstartedCluster {
		b.closeReusableCluster()
		c, err := b.newCluster(b.emptyDatabaseDaemon(), s.timings, dataSet{})
		if err != nil {
			return err
		}
		b.reusableCluster = c
		return s.runRepetition(ctx, b, s.name, c)
	}
	c, err := b.healthyCluster(ctx, s.timings)
	if err != nil {
		return err
	}
	return s.runRepetition(ctx, b, s.name, c)
}

// healthyCluster returns a healthy cluster with the given timings and a new writer. It reuses the previous cluster if
// possible.
func (b *bench) healthyCluster(ctx context.Context, t haTimings) (*cluster, error) {
	if c := b.reusableCluster; c != nil && c.timings == t {
		c.stopWriter()
		if _, err := c.awaitHealthy(ctx, 30*time.Second); err == nil {
			return c, errors.Join(c.startWriter(ctx, b.loadSessions, writeInterval), c.awaitFailsafeList(ctx))
		}
	}
	b.closeReusableCluster()
	c, err := b.newCluster(b.emptyDatabaseDaemon(), t, dataSet{})
	if err != nil {
		return nil, err
	}
	b.reusableCluster = c
	if _, err := c.start(ctx); err != nil {
		return nil, err
	}
	rig.Sleep(ctx, time.Second) // Keep the I/O that follows the base backups out of the measurement.
	return c, c.awaitFailsafeList(ctx)
}

// closeReusableCluster shuts down the cluster that was kept for reuse.
func (b *bench) closeReusableCluster() {
	if b.reusableCluster != nil {
		b.reusableCluster.close()
		b.reusableCluster = nil
	}
}

// keepTrace keeps the daemons' log events of the first repetition, or of the latest unusually slow one.
func (b *bench) keepTrace(name string, since time.Time, events []logEvent, long bool) {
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
