package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"

	"github.com/pgregent/pgregent/internal/testing/sim"
	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// exploration holds the results of one run of the program.
type exploration struct {
	dir string
	log io.Writer

	skipsMinimizing bool

	mu         sync.Mutex
	seeds      map[string]uint64 // seeds started, by configuration
	failures   map[string]int    // by configuration
	exemptions map[simcluster.Exemption]int
	outcomes   map[simcluster.Breach]map[string]int // seeds by row, and by "seeds", "operator" or a violated invariant
	groups     []*failureGroup
	err        error
}

// failureGroup is a set of failures that appear to have one cause.
type failureGroup struct {
	name  string
	count int

	// check and faults are those of the first minimized scenario.
	check  string
	faults []string
}

func newExploration(out string, first uint64, log io.Writer) (*exploration, error) {
	dir := filepath.Join(out, fmt.Sprint(first))
	return &exploration{dir: dir, log: log, seeds: map[string]uint64{}, failures: map[string]int{},
		exemptions: map[simcluster.Exemption]int{}, outcomes: map[simcluster.Breach]map[string]int{}}, os.MkdirAll(dir, 0o755)
}

// run runs seeds on all cores until ctx is done, or until limit seeds have run if that is not 0.
func (e *exploration) run(ctx context.Context, configurations []sim.Configuration, first, limit uint64) error {
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for ctx.Err() == nil {
				c, n, ok := e.nextConfiguration(configurations, limit)
				if !ok {
					return
				}
				r := c.Run(first + n)
				e.countOutcome(r)
				if len(r.Violations) > 0 && !e.skipsMinimizing {
					r = sim.Minimize(r)
				}
				e.record(c.Name, r)
			}
		})
	}
	wg.Wait()
	return e.err
}

// nextConfiguration returns the configuration that is furthest behind its share of the seeds, and the number of seeds
// that it has had.
func (e *exploration) nextConfiguration(configurations []sim.Configuration, limit uint64) (c sim.Configuration, n uint64, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if limit > 0 && e.totalSeeds() >= limit {
		return c, 0, false
	}
	c = slices.MinFunc(configurations, func(a, b sim.Configuration) int {
		return cmp.Compare(e.seeds[a.Name]*b.Seeds, e.seeds[b.Name]*a.Seeds)
	})
	e.seeds[c.Name]++
	return c, e.seeds[c.Name] - 1, true
}

func (e *exploration) totalSeeds() (total uint64) {
	for _, n := range e.seeds {
		total += n
	}
	return total
}

// countOutcome counts the exemptions of a seed, and what its breach has led to.
func (e *exploration) countOutcome(r sim.Result) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, x := range r.Exemptions {
		e.exemptions[x]++
	}
	for _, b := range r.Breaches {
		if e.outcomes[b] == nil {
			e.outcomes[b] = map[string]int{}
		}
		e.outcomes[b]["seeds"]++
		if len(r.Remedies) > 0 {
			e.outcomes[b]["operator"]++
		}
		for _, v := range r.Permitted {
			e.outcomes[b][v.ID]++
		}
	}
}

// record counts a failed seed. It is written at once, so that an interruption loses nothing.
func (e *exploration) record(configuration string, r sim.Result) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if r.Err != nil {
		e.err = errors.Join(e.err, fmt.Errorf("seed %d of %s: %w", r.Seed, configuration, r.Err))
	}
	if len(r.Violations) == 0 {
		return
	}
	e.failures[configuration]++
	g := e.groupOf(r)
	g.count++
	path := filepath.Join(e.dir, g.name, fmt.Sprintf("%s-%d.txt", configuration, r.Seed))
	violation := strings.ReplaceAll(strings.TrimSpace(r.Violations[0].String()), "\n", "\n#   ")
	text := fmt.Sprintf("# %s\n%s\n", violation, strings.Join(r.Commands, "\n"))
	e.err = errors.Join(e.err, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644))
	if g.count == 1 {
		fmt.Fprintf(e.log, "new failure: %s\n", path)
	}
}

// groupOf returns the group of a minimized failure: one in which the same check fails with the same kinds of commands, or with
// fewer.
func (e *exploration) groupOf(r sim.Result) *failureGroup {
	g := &failureGroup{check: r.Violations[0].Check, faults: sim.FaultCommandNames(r.Commands)}
	if e.skipsMinimizing { // Most of its faults are irrelevant.
		g.faults = []string{fmt.Sprint(r.Breaches)}
	}
	g.name = fmt.Sprintf("%s-%08x", r.Violations[0].ID, crc32.ChecksumIEEE([]byte(g.check+strings.Join(g.faults, " "))))
	belongs := func(other *failureGroup) bool {
		isMissing := func(fault string) bool { return !slices.Contains(g.faults, fault) }
		return other.check == g.check && !slices.ContainsFunc(other.faults, isMissing)
	}
	if i := slices.IndexFunc(e.groups, belongs); i >= 0 {
		return e.groups[i]
	}
	e.groups = append(e.groups, g)
	return g
}

// summarize prints the results and saves them in summary.txt. It returns an error if a seed has failed.
func (e *exploration) summarize() error {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\nCONFIGURATION\tSEEDS\tFAILED")
	failed := 0
	for _, c := range sim.Configurations() {
		if n := e.seeds[c.Name]; n > 0 {
			fmt.Fprintf(w, "%s\t%d\t%d\n", c.Name, n, e.failures[c.Name])
			failed += e.failures[c.Name]
		}
	}
	fmt.Fprintf(w, "total\t%d\t%d\n", e.totalSeeds(), failed)

	fmt.Fprintln(w, "\nEXEMPTION\tSEEDS")
	for _, x := range simcluster.Exemptions() {
		fmt.Fprintf(w, "%s\t%d\n", x, e.exemptions[x])
	}

	fmt.Fprintln(w, "\nBREACH\tSEEDS\tOPERATOR NEEDED\tPERMITTED VIOLATIONS")
	for _, breach := range slices.Sorted(maps.Keys(e.outcomes)) {
		counts := e.outcomes[breach]
		fmt.Fprintf(w, "%s\t%d\t%d\t", breach, counts["seeds"], counts["operator"])
		for _, id := range simcluster.PermittedViolations()[breach] {
			fmt.Fprintf(w, "%s:%d ", id, counts[id])
		}
		fmt.Fprintln(w)
	}

	fmt.Fprintln(w, "\nFAILURE\tSEEDS")
	slices.SortFunc(e.groups, func(a, b *failureGroup) int { return cmp.Or(b.count-a.count, cmp.Compare(a.name, b.name)) })
	for _, g := range e.groups {
		fmt.Fprintf(w, "%s\t%d\t%s\n", g.name, g.count, strings.Join(g.faults, " "))
	}
	err := w.Flush()
	fmt.Fprint(e.log, b.String())
	err = errors.Join(err, os.WriteFile(filepath.Join(e.dir, "summary.txt"), []byte(b.String()), 0o644))
	if len(e.groups) > 0 {
		err = errors.Join(err, errors.New("seeds have failed; see docs/internals/simulation.md"))
	}
	return err
}
