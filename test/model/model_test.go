// Package model_test checks the models of the protocol with the Spin model checker. See docs/internals/model.md.
package model_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// commandTimeout bounds each run of Spin, the C compiler or a verifier.
const commandTimeout = 20 * time.Minute

// TestInvariantsHold visits every reachable state of each configuration with all rules in effect.
func TestInvariantsHold(t *testing.T) {
	for _, c := range selectedConfigurations(t) {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			report, trace := verify(t, c.file, "-O1", c.defines...)
			require.Empty(t, trace, "an invariant is violated:\n%s", trace)
			require.Contains(t, report, "errors: 0")
			require.NotRegexp(t, "Search not completed|too small|MEMLIM|out of memory", report)
			t.Log(regexp.MustCompile(`\S+ states, stored`).FindString(report))
		})
	}
}

// TestEveryRuleIsNeeded removes one rule or assumption at a time, and requires a counterexample to the expected
// invariant. That also shows that the models can reach the situations that the rules are for.
func TestEveryRuleIsNeeded(t *testing.T) {
	for _, c := range selectedConfigurations(t) {
		for _, r := range c.needs {
			t.Run(c.name+"/"+r.rule, func(t *testing.T) {
				t.Parallel()
				// Most of these searches take less time than the optimizer would.
				report, trace := verify(t, c.file, "-O0", append(slices.Clip(c.defines), "WITHOUT="+r.rule, "ONLY="+r.invariant)...)
				require.NotEmpty(t, trace, "found no violation of %s:\n%s", r.invariant, report)
				t.Logf("%s is violated:\n%s", r.invariant, trace)
			})
		}
	}
}

// TestEveryRuleIsListed checks that no model declares a rule or assumption that TestEveryRuleIsNeeded omits.
func TestEveryRuleIsListed(t *testing.T) {
	listed := map[string][]string{}
	for _, c := range configurations {
		for _, r := range c.needs {
			listed[c.file] = append(listed[c.file], r.rule)
		}
	}
	files, err := filepath.Glob("*.pml")
	require.NoError(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, rule := range regexp.MustCompile(`\b(R\d+[a-d]?|assume)_\w+`).FindAllString(string(text), -1) {
			require.Contains(t, listed[file], rule, "add this rule of %s to a configuration", file)
		}
	}
}

// selectedConfigurations returns all configurations if PROVE is "full", and otherwise the short ones with one
// counterexample each.
func selectedConfigurations(t *testing.T) []configuration {
	for _, program := range []string{"spin", "gcc"} {
		if _, err := exec.LookPath(program); err != nil {
			require.Empty(t, os.Getenv("PGREGENT_REQUIRE"), "%s is missing; run .ci/deps model", program)
			t.Skipf("%s is missing; run .ci/deps model", program)
		}
	}
	if os.Getenv("PROVE") == "full" {
		return configurations
	}
	var short []configuration
	for _, c := range configurations {
		if c.short {
			c.needs = c.needs[:1]
			short = append(short, c)
		}
	}
	return short
}

// verify searches the states of a model breadth-first. It returns the verifier's report, and the shortest sequence of
// events that violates an invariant, or "" if it found none.
func verify(t *testing.T, file, optimization string, defines ...string) (report, trace string) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(".")))
	run := func(program string, args ...string) string {
		ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s:\n%s", cmd, out)
		return string(out)
	}
	var options []string
	for _, define := range defines {
		options = append(options, "-D"+define)
	}
	// Without -o2, Spin hides the variables that a configuration never reads, which the breadth-first search rejects.
	run("spin", append(options, "-o2", "-a", file)...)
	run("gcc", optimization, "-w", "-DSAFETY", "-DBFS", "-DNOREDUCE", "-DMEMLIM=3000", "-o", "pan", "pan.c")
	report = run("./pan", "-E", "-n", "-w23") // With -E, a state in which no step is possible is not an error.
	if !strings.Contains(report, "assertion violated") {
		return report, ""
	}
	require.NotContains(t, report, "invalid array index") // The verifier reports this as a violated assertion too.
	replay := run("spin", append(options, "-t", "-T", "-B", file)...)
	require.Contains(t, replay, "assertion violated")
	trace = regexp.MustCompile(`(?m)^spin: .*\n`).ReplaceAllString(replay, "")
	require.NotEmpty(t, trace, "cannot replay the counterexample:\n%s", report)
	return report, trace
}
