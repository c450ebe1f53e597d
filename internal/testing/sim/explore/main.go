// Explore runs new seeds of the simulation for a given time, and groups the failures by cause. "make explore" runs it
// from the root of the repository. docs/internals/simulation.md describes its output.
//
// Usage:
//
//	explore [-for 20m] [-first SEED] [-seeds N] [-tier within|beyond] [-config REGEXP] [-minimize=false] [-out DIRECTORY]
//	explore SCENARIO...
//
// The first form exits with status 1 if a seed fails. The second form plays scenario files and
// prints what every member decides and does.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/internal/testing/sim"
)

func main() {
	budget := flag.Duration("for", 20*time.Minute, "how long to start new seeds")
	first := flag.Uint64("first", uint64(time.Now().Unix())*1_000_000, "the first seed of each configuration")
	limit := flag.Uint64("seeds", 0, "stop after this many seeds in total; 0 means no limit")
	pattern := flag.String("config", "", "a regular expression for the whole name of the configurations to run; empty for all")
	tier := flag.String("tier", "", "run only the configurations that are within the assumptions, or only those beyond them")
	minimize := flag.Bool("minimize", true, "minimize the scenario of each failure")
	out := flag.String("out", "bin/explore", "the directory in which each run gets a subdirectory for its scenarios")
	flag.Parse()
	debug.SetGCPercent(800) // Each seed creates a small, short-lived world.

	var err error
	if flag.NArg() > 0 {
		err = replayFiles(flag.Args())
	} else {
		err = explore(options{budget: *budget, first: *first, limit: *limit, tier: sim.Tier(*tier), pattern: *pattern,
			out: *out, minimize: *minimize})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "explore:", err)
		os.Exit(1)
	}
}

func replayFiles(files []string) error {
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		trace, err := sim.Trace(sim.ParseCommands(string(text)))
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		fmt.Print(trace)
	}
	return nil
}

// options holds the flags of the first form.
type options struct {
	budget       time.Duration
	first, limit uint64
	tier         sim.Tier
	pattern      string
	out          string
	minimize     bool
}

// explore runs seeds of the selected configurations until the budget is spent or the limit is reached.
func explore(o options) error {
	if o.budget <= 0 {
		return fmt.Errorf("-for is %v, expected a positive duration such as 20m", o.budget)
	}
	configurations, err := selectConfigurations(o.tier, o.pattern)
	if err != nil {
		return err
	}
	e, err := newExploration(o.out, o.first, os.Stdout)
	if err != nil {
		return err
	}
	e.skipsMinimizing = !o.minimize

	// A signal ends the exploration early, with a summary. A second one ends the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, o.budget)
	defer cancel()
	context.AfterFunc(ctx, stop)

	fmt.Printf("Exploring for %v from seed %d. Scenarios are written to %s.\n", o.budget, o.first, e.dir)
	return errors.Join(e.run(ctx, configurations, o.first, o.limit), e.summarize())
}

func selectConfigurations(tier sim.Tier, pattern string) ([]sim.Configuration, error) {
	all := slices.DeleteFunc(sim.Configurations(), func(c sim.Configuration) bool { return tier != "" && c.Tier != tier })
	if len(all) == 0 {
		return nil, fmt.Errorf("-tier is %q, expected %s or %s", tier, sim.Within, sim.Beyond)
	}
	if pattern == "" {
		return all, nil
	}
	re, err := regexp.Compile("^(?:" + pattern + ")$")
	if err != nil {
		return nil, fmt.Errorf("-config: %w", err)
	}
	var names []string
	for _, c := range all {
		names = append(names, c.Name)
	}
	all = slices.DeleteFunc(all, func(c sim.Configuration) bool { return !re.MatchString(c.Name) })
	if len(all) == 0 {
		return nil, fmt.Errorf("-config %q matches no configuration; choose from %v", pattern, names)
	}
	return all, nil
}
