package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/internal/testing/sim/simcluster"
)

// scenarioRunner runs scenario commands until the first failure.
type scenarioRunner struct {
	scenario *simcluster.Scenario
	commands []string
	err      error // a command was invalid
	panicked any   // the value of a panic in the model or in the code under test
}

func newScenarioRunner() *scenarioRunner {
	return &scenarioRunner{scenario: simcluster.NewScenario(simcluster.Options{}, true)}
}

// do runs and records a command, unless the run has already failed.
func (p *scenarioRunner) do(command string) {
	if p.hasFailed() {
		return
	}
	defer func() { p.panicked = recover() }()
	p.commands = append(p.commands, command)
	p.err = p.scenario.Do(command)
}

// hasFailed reports whether a command was invalid or has panicked, or an invariant has been violated.
func (p *scenarioRunner) hasFailed() bool {
	w := p.scenario.World()
	return p.err != nil || p.panicked != nil || w != nil && len(w.Violations()) > 0
}

// finish ends the run. A panic is reported as a violation, so that it is minimized and recorded like one.
func (p *scenarioRunner) finish() Result {
	r := Result{Commands: p.commands, Err: p.err}
	w := p.scenario.World()
	if w == nil {
		if p.panicked != nil {
			r.Err = fmt.Errorf("panic before the cluster was created: %v", p.panicked)
		}
		return r
	}
	defer w.Close()
	r.Violations, r.Exemptions = w.Violations(), w.AppliedExemptions()
	r.Breaches, r.Permitted, r.Remedies = w.Breaches(), w.PermittedViolations(), w.Remedies()
	r.Hash, r.Events, r.Time = w.Hash(), w.EventCount(), w.Now()
	if p.panicked != nil {
		what := fmt.Sprint(p.panicked)
		r.Violations = append(r.Violations, simcluster.Violation{ID: "PANIC", At: w.Now(), What: what, Check: what})
	}
	return r
}

// Replay runs a schedule up to the command during which the first invariant is violated.
func Replay(commands []string) Result {
	p := newScenarioRunner()
	for _, c := range commands {
		p.do(c)
	}
	return p.finish()
}

// WithModelSeed returns the schedule with another seed for the model, which changes all delays and losses. It returns
// nil if the schedule has no seed, and therefore only one possible run.
func WithModelSeed(commands []string, seed int) []string {
	words := strings.Fields(commands[0])
	i := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "seed=") })
	if i < 0 {
		return nil
	}
	words[i] = fmt.Sprintf("seed=%d", seed)
	return append([]string{strings.Join(words, " ")}, commands[1:]...)
}

// ParseCommands returns the commands of a scenario file, without its comments and recorded outputs.
func ParseCommands(text string) (commands []string) {
	for block := range strings.SplitSeq(text, "\n\n") {
		input, _, _ := strings.Cut(block, "\n----")
		for line := range strings.SplitSeq(input, "\n") {
			if line != "" && !strings.HasPrefix(line, "#") {
				commands = append(commands, line)
			}
		}
	}
	return commands
}

// Trace runs a schedule and returns each command with everything that the members decided and did.
func Trace(commands []string) (string, error) {
	text, _, err := simcluster.Play(strings.Join(commands, "\n----\n\n")+"\n----\n", simcluster.Options{Details: true})
	return text, err
}
