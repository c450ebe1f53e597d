// Command pgregent-bench measures the speed and resource usage of a three-node cluster with real PostgreSQL servers.
//
// By default it measures the production shape: a database of the size that -scale selects, with dirty buffers, WAL to
// replay and a write load. The contenders are this build, the daemons given with -against, and plain PostgreSQL driven
// by a script. With -empty it measures one daemon with an empty database, phase by phase, against the project's budgets.
// docs/performance.md shows how to run it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// options holds the command-line flags.
type options struct {
	binDir, pgBinDir, dir, jsonFile, comparisonFile   string
	upgradeBinDir                                     string
	otherDaemons                                      []contender
	selected, slow                                    *regexp.Regexp // nil if the flag is absent
	repetitions, slowRepetitions, loadSessions, scale int
	idleDuration, stallDuration                       time.Duration
	timings                                           haTimings // zero uses each scenario's default
	empty, traces, soak                               bool
}

func main() {
	code, err := run()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

func parseFlags() (o options) {
	flag.StringVar(&o.binDir, "bin", "bin", "`directory` that contains pgregent and pgregent-guard")
	flag.StringVar(&o.pgBinDir, "pg", os.Getenv("PGREGENT_PG18"),
		"PostgreSQL's bin `directory`; if empty, the newest in /usr/lib/postgresql")
	flag.StringVar(&o.upgradeBinDir, "upgrade-to", "", "bin `directory` of a later major version than -pg; enables the "+
		"upgrade scenarios")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "`directory` for the data; its disk affects the results")
	flag.BoolVar(&o.empty, "empty", false, "measure one daemon with an empty database instead of the production shape")
	flag.IntVar(&o.scale, "scale", 100, "pgbench scale `factor`; each unit is 15 MB of data, 20 MB of shared_buffers and 13 MB of WAL")
	flag.Func("against", "measure another daemon, given as `name=command`; the path of its Patroni file is appended. "+
		"May be repeated. With -empty it replaces this build", o.addDaemon)
	flag.Func("run", "run only what matches this `expression`: scenario/contender, or with -empty the scenario",
		func(s string) (err error) { o.selected, err = regexp.Compile(s); return err })
	flag.Func("slow", "repeat each scenario/contender that matches this `expression` only -slow-n times",
		func(s string) (err error) { o.slow, err = regexp.Compile(s); return err })
	flag.StringVar(&o.jsonFile, "json", "", "also write all values to this `file`")
	flag.StringVar(&o.comparisonFile, "base", "", "with -empty: compare with this `file`, written by -json for another daemon")
	flag.IntVar(&o.repetitions, "n", 5, "repetitions")
	flag.IntVar(&o.slowRepetitions, "slow-n", 1, "repetitions of what matches -slow")
	flag.IntVar(&o.loadSessions, "load", 0, "number of additional sessions, each writing every 5 ms")
	flag.DurationVar(&o.idleDuration, "idle", time.Minute, "how long to observe an idle cluster, per repetition")
	flag.DurationVar(&o.stallDuration, "stall", 75*time.Second, "how long the stalled checkpoint takes")
	flag.IntVar(&o.timings.ttl, "ttl", 0, "ttl in seconds (requires -loop-wait and -retry-timeout); the idle scenarios "+
		"always use 30, 10 and 10")
	flag.IntVar(&o.timings.loopWait, "loop-wait", 0, "loop_wait in seconds")
	flag.IntVar(&o.timings.retryTimeout, "retry-timeout", 0, "retry_timeout in seconds")
	flag.BoolVar(&o.soak, "soak", false, "with -empty: also run an hour's worth of HA cycles in six minutes, to detect leaks")
	flag.BoolVar(&o.traces, "traces", false, "print the daemons' logs of the first repetition of each scenario")
	flag.Parse()
	return o
}

func run() (int, error) {
	o := parseFlags()
	if flag.NArg() > 0 {
		return 2, fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	var err error
	if o.pgBinDir == "" {
		if o.pgBinDir, err = newestBinDir(); err != nil {
			return 1, err
		}
	}
	if err := o.validate(); err != nil {
		return 2, err
	}
	if os.Geteuid() == 0 {
		return reexecUnprivileged(o)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := becomeSubreaper(); err != nil {
		return 1, err
	}
	if err := os.Setenv("LC_ALL", "C.UTF-8"); err != nil { // inherited by all servers
		return 1, err
	}
	b := &bench{options: o, results: &results{}, traced: map[string][]logEvent{}}
	if b.binDir, err = filepath.Abs(o.binDir); err != nil {
		return 1, err
	}
	if b.comparisonResults, err = readComparisonResults(o.comparisonFile); err != nil {
		return 1, err
	}
	if b.dir, err = os.MkdirTemp(o.dir, "pgbench"); err != nil {
		return 1, err
	}
	defer os.RemoveAll(b.dir)
	if o.jsonFile != "" {
		if b.jsonOutput, err = openFile(o.jsonFile, os.O_CREATE|os.O_TRUNC|os.O_WRONLY); err != nil {
			return 1, err
		}
		defer b.jsonOutput.Close()
	}
	b.began, b.loadBefore = time.Now(), loadAverage()
	if o.empty {
		err = b.runEmptyDatabase(ctx)
	} else {
		err = b.runProductionShape(ctx)
	}
	for _, f := range b.failures {
		fmt.Println("failed:", f)
	}
	return min(len(b.failures), 1), err
}

// reexecUnprivileged re-executes the command as an unprivileged user. It opens the files first, with the caller's
// privileges.
func reexecUnprivileged(o options) (int, error) {
	var files []*os.File
	var extra []string
	hand := func(name, path string, mode int) error {
		if path == "" {
			return nil
		}
		f, err := os.OpenFile(path, mode, 0o644)
		if err != nil {
			return err
		}
		files = append(files, f)
		extra = append(extra, fmt.Sprintf("-%s=fd:%d", name, 2+len(files)))
		return nil
	}
	if err := errors.Join(hand("json", o.jsonFile, os.O_CREATE|os.O_TRUNC|os.O_WRONLY),
		hand("base", o.comparisonFile, os.O_RDONLY)); err != nil {
		return 1, err
	}
	var programs map[string]string
	if !o.empty || len(o.otherDaemons) == 0 {
		programs = programPaths(o.binDir)
	}
	return reexecAsPostgres(programs, func(dir string) []string {
		// Later flags override earlier ones.
		return append(append(append([]string{}, os.Args[1:]...), "-bin="+dir, "-pg="+o.pgBinDir, "-dir="+o.dir), extra...)
	}, files...)
}

// openFile opens a file by name, or an inherited descriptor given as "fd:3".
func openFile(name string, mode int) (*os.File, error) {
	var fd uintptr
	if _, err := fmt.Sscanf(name, "fd:%d", &fd); err == nil {
		return os.NewFile(fd, name), nil
	}
	return os.OpenFile(name, mode, 0o644)
}

// validate checks the flags, and that -run selects something.
func (o *options) validate() error {
	if min(o.repetitions, o.slowRepetitions, o.scale) < 1 || o.loadSessions < 0 {
		return errors.New("-n, -slow-n and -scale must be at least 1, and -load must not be negative")
	}
	if o.idleDuration <= 0 || o.stallDuration <= 0 {
		return errors.New("-idle and -stall must be positive")
	}
	if t := o.timings; t != (haTimings{}) && (t.ttl <= 0 || t.loopWait <= 0 || t.retryTimeout <= 0) {
		return errors.New("-ttl, -loop-wait and -retry-timeout must be given together")
	}
	if o.empty && len(o.otherDaemons) > 1 {
		return errors.New("-empty measures one daemon; give -against at most once")
	}
	if !o.empty && (o.soak || o.comparisonFile != "") {
		return errors.New("-soak and -base require -empty")
	}
	var names []string
	if o.empty {
		for _, s := range scenarios(*o) {
			names = append(names, s.name)
		}
	} else {
		for _, s := range productionScenarios() {
			for _, who := range o.contenders() {
				if s.appliesTo(who) {
					names = append(names, s.name+"/"+who.Name)
				}
			}
		}
	}
	if !slices.ContainsFunc(names, o.isSelected) {
		return fmt.Errorf("-run: nothing matches %q; choose from:\n  %s", o.selected, strings.Join(names, "\n  "))
	}
	return nil
}

func (o *options) isSelected(name string) bool {
	return o.selected == nil || o.selected.MatchString(name)
}
