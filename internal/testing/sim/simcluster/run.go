package simcluster

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Run runs the scenario in the file path, or each *.txt file in the directory path as a subtest, and compares the
// output with the recorded one. With the -rewrite flag, which the test's package must define as a bool, it updates the
// file instead. An invariant violation fails the test in either case.
func Run(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if !info.IsDir() {
		runFile(t, path)
		return
	}
	files, err := filepath.Glob(filepath.Join(path, "*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no scenarios in %s (%v)", path, err)
	}
	for _, f := range files {
		t.Run(strings.TrimSuffix(filepath.Base(f), ".txt"), func(t *testing.T) { runFile(t, f) })
	}
}

func isRewriteFlagSet() bool {
	f := flag.Lookup("rewrite")
	return f != nil && f.Value.String() == "true"
}

func runFile(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got, violations, err := Play(string(text), Options{})
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	for _, v := range violations {
		t.Errorf("%s: %s", path, v)
	}
	if got == string(text) {
		return
	}
	if isRewriteFlagSet() {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Errorf("%s: %s\nrun the test with -rewrite to record it, and commit it only if you understand every change",
		path, firstDifference(string(text), got))
	detailed, _, _ := Play(string(text), Options{Details: true})
	t.Logf("output with details:\n%s", detailed)
}

func firstDifference(want, got string) string {
	const end = "\n(end of file)"
	w, g := strings.Split(want+end, "\n"), strings.Split(got+end, "\n")
	i := 0
	for i < min(len(w), len(g))-1 && w[i] == g[i] {
		i++
	}
	return fmt.Sprintf("line %d differs\nwant: %s\ngot:  %s", i+1, w[i], g[i])
}

// Play runs a scenario. It returns text with the actual outputs, and the invariant violations. An error means that the
// scenario itself is invalid.
func Play(text string, opt Options) (string, []Violation, error) {
	var out strings.Builder
	env := NewScenario(opt, false)
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	for i := 0; i < len(lines); {
		line := lines[i]
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "#") {
			out.WriteString(line + "\n")
			i++
			continue
		}
		begin := i
		for i < len(lines) && lines[i] != "----" {
			if strings.TrimSpace(lines[i]) == "" {
				return "", nil, fmt.Errorf("line %d: a command needs ---- after it", begin+1)
			}
			out.WriteString(lines[i] + "\n")
			i++
		}
		block := lines[begin:i]
		for i < len(lines) && strings.TrimSpace(lines[i]) != "" { // skip the recorded output
			i++
		}
		result, err := env.runBlock(block)
		if err != nil {
			return "", nil, fmt.Errorf("line %d: %w", begin+1, err)
		}
		out.WriteString("----\n" + result)
	}
	var violations []Violation
	if env.w != nil {
		violations = env.w.violations
	}
	return out.String(), violations, nil
}
