// Explore runs new seeds of the simulation for a given time, and groups the failures by cause. "make explore" runs it
// from the root of the repository. docs/internals/simulation.md describes its output.
//
// Usage:
//
//	explore [-for 20m] [-first SEED] [-seeds N] [-config REGEXP] [-out DIRECTORY]
//	explore SCENARIO...
//
// The first form exits with status 1 if a failure is not among the known ones. The second form plays scenario files and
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

	"github.com/pgregent/pgregent/internal/sim"
)

func main() {
	budget := flag.Duration("for", 20*time.Minute, "how long to start new seeds")
	first := flag.Uint64("first", uint64(time.Now().Unix())*1_000_000, "the first seed of each configuration")
	limit := flag.Uint64("seeds", 0, "stop after this many seeds in total; 0 means no limit")
	pattern := flag.String("config", "", "a regular expression for the whole name of the configurations to run; empty for all")
	out := flag.String("out", "bin/explore", "the directory in which each run gets a subdirectory for its scenarios")
	known := flag.String("known", "internal/sim/testdata/known", "the directory of the known failures")
	flag.Parse()
	debug.SetGCPercent(800) // Each seed creates a small, short-lived world.

	var err error
	if flag.NArg() > 0 {
		err = replayFiles(flag.Args())
	} else {
		err = explore(*budget, *first, *limit, *pattern, *known, *out)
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

// explore runs at most limit seeds, beginning at first, of the configurations that pattern matches, until the budget is
// spent. It attributes failures to the files in knownDir, and writes them below out.
func explore(budget time.Duration, first, limit uint64, pattern, knownDir, out string) error {
	if budget <= 0 {
		return fmt.Errorf("-for is %v, expected a positive duration such as 20m", budget)
	}
	configurations, err := selectConfigurations(pattern)
	if err != nil {
		return err
	}
	known, err := sim.LoadKnownFailures(knownDir)
	if err != nil {
		return fmt.Errorf("%w; run from the root of the repository, or set -known", err)
	}
	e, err := newExploration(known, out, first, os.Stdout)
	if err != nil {
		return err
	}

	// A signal ends the exploration early, with a summary. A second one ends the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	context.AfterFunc(ctx, stop)

	fmt.Printf("Exploring for %v from seed %d. Scenarios are written to %s.\n", budget, first, e.dir)
	return errors.Join(e.run(ctx, configurations, first, limit), e.summarize())
}

func selectConfigurations(pattern string) ([]sim.Configuration, error) {
	all := sim.Configurations()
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
