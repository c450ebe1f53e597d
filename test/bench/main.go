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
	bin, pg, dir, against, run, json, base string
	n, load                                int
	idle                                   time.Duration
	times                                  times // zero uses each scenario's default
	traces, soak                           bool
}

func main() {
	code, err := run()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

func parse() (o options) {
	flag.StringVar(&o.bin, "bin", "bin", "`directory` that contains pgregent and pgregent-guard")
	flag.StringVar(&o.pg, "pg", "", "PostgreSQL's bin `directory` (default: the newest in /usr/lib/postgresql)")
	flag.StringVar(&o.dir, "dir", os.TempDir(), "`directory` for the data; its disk affects the results")
	flag.StringVar(&o.against, "against", "",
		"measure another daemon: its `command`, with {config} for the path of its Patroni file")
	flag.StringVar(&o.run, "run", "", "run only the scenarios that match this `expression`")
	flag.StringVar(&o.json, "json", "", "also write all values to this `file`")
	flag.StringVar(&o.base, "base", "", "compare with this `file`, written by -json in a run against another daemon")
	flag.IntVar(&o.n, "n", 5, "repetitions")
	flag.IntVar(&o.load, "load", 0, "number of additional sessions, each writing every 5 ms")
	flag.DurationVar(&o.idle, "idle", time.Minute, "how long to observe an idle cluster")
	flag.IntVar(&o.times.ttl, "ttl", 0, "ttl in seconds (requires -loop-wait and -retry-timeout); the idle scenarios "+
		"always use 30, 10 and 10")
	flag.IntVar(&o.times.loopWait, "loop-wait", 0, "loop_wait in seconds")
	flag.IntVar(&o.times.retry, "retry-timeout", 0, "retry_timeout in seconds")
	flag.BoolVar(&o.soak, "soak", false, "also run an hour's worth of HA cycles in six minutes, to detect leaks")
	flag.BoolVar(&o.traces, "traces", false, "print the daemons' logs of the first repetition of each scenario")
	flag.Parse()
	return o
}

func run() (int, error) {
	o := parse()
	if flag.NArg() > 0 {
		return 2, fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	var err error
	if o.pg == "" {
		if o.pg, err = lab.PostgreSQL(); err != nil {
			return 1, err
		}
	}
	chosen, err := choose(o)
	if err != nil {
		return 2, err
	}
	if os.Geteuid() == 0 {
		return asUser(o)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := lab.Adopt(); err != nil {
		return 1, err
	}
	if err := os.Setenv("LC_ALL", "C.UTF-8"); err != nil { // inherited by all servers
		return 1, err
	}
	b := &bench{options: o, rec: &record{}}
	if b.bin, err = filepath.Abs(o.bin); err != nil {
		return 1, err
	}
	if b.base, err = readBase(o.base); err != nil {
		return 1, err
	}
	if b.dir, err = os.MkdirTemp(o.dir, "pgbench"); err != nil {
		return 1, err
	}
	defer os.RemoveAll(b.dir)
	defer b.release()
	began, load := time.Now(), lab.Load()
	b.measure(ctx, chosen)
	b.rec.finish()
	return b.report(began, load)
}

// asUser re-executes the command as an unprivileged user. It opens the files first, with the caller's privileges.
func asUser(o options) (int, error) {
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
	if err := errors.Join(hand("json", o.json, os.O_CREATE|os.O_TRUNC|os.O_WRONLY),
		hand("base", o.base, os.O_RDONLY)); err != nil {
		return 1, err
	}
	var programs map[string]string
	if o.against == "" {
		programs = lab.Programs(o.bin)
	}
	return lab.AsUser(programs, func(dir string) []string {
		// Later flags override earlier ones.
		return append(append(append([]string{}, os.Args[1:]...), "-bin="+dir, "-pg="+o.pg, "-dir="+o.dir), extra...)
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

func readBase(name string) (*record, error) {
	if name == "" {
		return nil, nil
	}
	f, err := openFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := &record{}
	if err := json.NewDecoder(f).Decode(&document{record: r}); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return r, nil
}

// document is the output of -json.
type document struct {
	Date    string   `json:"date"`
	Machine string   `json:"machine"`
	Load    float64  `json:"load_before"`
	Writers int      `json:"sessions_of_load"`
	Daemon  string   `json:"daemon"`
	Command []string `json:"command"`
	*record
	Traces map[string][]event `json:"traces,omitempty"`
}

// report prints the results and returns the exit code, which is 1 if a repetition failed.
func (b *bench) report(began time.Time, load float64) (int, error) {
	daemon := "pgregent"
	if b.against != "" {
		daemon = b.against
	}
	doc := document{Date: began.Format("2006-01-02"), Machine: lab.Machine(runtime.NumCPU()), Load: load,
		Writers: b.load, Daemon: daemon,
		Command: os.Args[1:], record: b.rec, Traces: b.traced}
	fmt.Printf("\n%s: %s, %s; load average before: %.2f, %d sessions of load, %d repetitions, took %v\n\n%s", daemon,
		doc.Machine, doc.Date, load, b.load, b.n,
		time.Since(began).Round(time.Second), b.rec.table())
	if overBudget := b.rec.overBudget(); len(overBudget) > 0 {
		fmt.Println("\nover budget:")
		for _, f := range overBudget {
			fmt.Printf("  %s, %s: %s, at most %s\n", f.Scenario, f.Name, format(f.Median, f.Unit),
				format(f.Max, f.Unit))
		}
	}
	for _, f := range b.failed {
		fmt.Println("failed:", f)
	}
	code := 0
	if len(b.failed) > 0 {
		code = 1
	}
	if b.json == "" {
		return code, nil
	}
	f, err := openFile(b.json, os.O_CREATE|os.O_TRUNC|os.O_WRONLY)
	if err != nil {
		return 1, err
	}
	e := json.NewEncoder(f)
	e.SetIndent("", " ")
	return code, errors.Join(e.Encode(doc), f.Close())
}

// choose validates the options and returns the scenarios that match -run.
func choose(o options) ([]scenario, error) {
	match, err := regexp.Compile(o.run)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	if o.n < 1 || o.load < 0 {
		return nil, errors.New("-n must be at least 1, and -load must not be negative")
	}
	if t := o.times; t != (times{}) && (t.ttl <= 0 || t.loopWait <= 0 || t.retry <= 0) {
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
		return nil, fmt.Errorf("-run: no scenario matches %q; the scenarios are: %s", o.run, strings.Join(names, ", "))
	}
	return chosen, nil
}
