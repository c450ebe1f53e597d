// Command pgregent-bench measures the speed and resource usage of a three-node cluster. It runs etcd, three daemons
// with real PostgreSQL servers, a writer, and one probe per server. Each scenario is compared with the project's
// performance budgets and with a baseline: the same steps performed by PostgreSQL's own tools in the same run. With
// -against it measures another daemon that reads a Patroni configuration file.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/lab"
)

// options holds the command-line flags.
type options struct {
	binDir, pgBinDir, dir, otherDaemon, scenarioPattern, jsonFile, comparisonFile string
	repetitions, loadSessions                                                     int
	idleDuration                                                                  time.Duration
	timings                                                                       haTimings // zero uses each scenario's default
	traces, soak                                                                  bool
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
	flag.StringVar(&o.pgBinDir, "pg", "", "PostgreSQL's bin `directory` (default: the newest in /usr/lib/postgresql)")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "`directory` for the data; its disk affects the results")
	flag.StringVar(&o.otherDaemon, "against", "",
		"measure another daemon: its `command`, with {config} for the path of its Patroni file")
	flag.StringVar(&o.scenarioPattern, "run", "", "run only the scenarios that match this `expression`")
	flag.StringVar(&o.jsonFile, "json", "", "also write all values to this `file`")
	flag.StringVar(&o.comparisonFile, "base", "", "compare with this `file`, written by -json in a run against another daemon")
	flag.IntVar(&o.repetitions, "n", 5, "repetitions")
	flag.IntVar(&o.loadSessions, "load", 0, "number of additional sessions, each writing every 5 ms")
	flag.DurationVar(&o.idleDuration, "idle", time.Minute, "how long to observe an idle cluster")
	flag.IntVar(&o.timings.ttl, "ttl", 0, "ttl in seconds (requires -loop-wait and -retry-timeout); the idle scenarios "+
		"always use 30, 10 and 10")
	flag.IntVar(&o.timings.loopWait, "loop-wait", 0, "loop_wait in seconds")
	flag.IntVar(&o.timings.retryTimeout, "retry-timeout", 0, "retry_timeout in seconds")
	flag.BoolVar(&o.soak, "soak", false, "also run an hour's worth of HA cycles in six minutes, to detect leaks")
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
		if o.pgBinDir, err = lab.PostgreSQLBinDir(); err != nil {
			return 1, err
		}
	}
	chosen, err := selectScenarios(o)
	if err != nil {
		return 2, err
	}
	if os.Geteuid() == 0 {
		return reexecUnprivileged(o)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := lab.BecomeSubreaper(); err != nil {
		return 1, err
	}
	if err := os.Setenv("LC_ALL", "C.UTF-8"); err != nil { // inherited by all servers
		return 1, err
	}
	b := &bench{options: o, results: &results{}}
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
	defer b.closeReusableCluster()
	began, load := time.Now(), lab.LoadAverage()
	b.runScenarios(ctx, chosen)
	b.results.computeStatistics()
	return b.printReport(began, load)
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
	if o.otherDaemon == "" {
		programs = lab.ProgramPaths(o.binDir)
	}
	return lab.ReexecUnprivileged(programs, func(dir string) []string {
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

func readComparisonResults(name string) (*results, error) {
	if name == "" {
		return nil, nil
	}
	f, err := openFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := &results{}
	if err := json.NewDecoder(f).Decode(&jsonReport{results: r}); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return r, nil
}

// jsonReport is the output of -json.
type jsonReport struct {
	Date    string   `json:"date"`
	Machine string   `json:"machine"`
	Load    float64  `json:"load_before"`
	Writers int      `json:"sessions_of_load"`
	Daemon  string   `json:"daemon"`
	Command []string `json:"command"`
	*results
	Traces map[string][]logEvent `json:"traces,omitempty"`
}

// printReport prints the results and returns the exit code, which is 1 if a repetition failed.
func (b *bench) printReport(began time.Time, load float64) (int, error) {
	daemon := "pgregent"
	if b.otherDaemon != "" {
		daemon = b.otherDaemon
	}
	doc := jsonReport{Date: began.Format("2006-01-02"), Machine: lab.DescribeMachine(runtime.NumCPU()), Load: load,
		Writers: b.loadSessions, Daemon: daemon,
		Command: os.Args[1:], results: b.results, Traces: b.traced}
	fmt.Printf("\n%s: %s, %s; load average before: %.2f, %d sessions of load, %d repetitions, took %v\n\n%s", daemon,
		doc.Machine, doc.Date, load, b.loadSessions, b.repetitions,
		time.Since(began).Round(time.Second), b.results.formatTable())
	if overBudget := b.results.overBudget(); len(overBudget) > 0 {
		fmt.Println("\nover budget:")
		for _, f := range overBudget {
			fmt.Printf("  %s, %s: %s, at most %s\n", f.Scenario, f.Name, formatValue(f.Median, f.Unit),
				formatValue(f.Max, f.Unit))
		}
	}
	for _, f := range b.failures {
		fmt.Println("failed:", f)
	}
	code := 0
	if len(b.failures) > 0 {
		code = 1
	}
	if b.jsonFile == "" {
		return code, nil
	}
	f, err := openFile(b.jsonFile, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return 1, err
	}
	e := json.NewEncoder(f)
	e.SetIndent("", " ")
	return code, errors.Join(e.Encode(doc), f.Close())
}

// selectScenarios validates the options and returns the scenarios that match -run.
func selectScenarios(o options) ([]scenario, error) {
	match, err := regexp.Compile(o.scenarioPattern)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	if o.repetitions < 1 || o.loadSessions < 0 {
		return nil, errors.New("-n must be at least 1, and -load must not be negative")
	}
	if t := o.timings; t != (haTimings{}) && (t.ttl <= 0 || t.loopWait <= 0 || t.retryTimeout <= 0) {
		return nil, errors.New("-ttl, -loop-wait and -retry-timeout must be given together")
	}
	var names []string
	var chosen []scenario
	for _, s := range scenarios(o) {
		names = append(names, s.name)
		if match.MatchString(s.name) {
			chosen = append(chosen, s)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("-run: no scenario matches %q; the scenarios are: %s", o.scenarioPattern,
			strings.Join(names, ", "))
	}
	return chosen, nil
}
