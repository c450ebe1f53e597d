package sim

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// KnownFailure is a scenario that violates an invariant because of a defect that has not been fixed. Its file begins with
// comments that explain the cause, and with these lines, which describe the failures that have the same cause:
//
//	# violates: I5 .* lacks the commit
//	# needs: ^restore-dcs
//
// "violates" is a regular expression for the start of the first violation: the invariant, a space and the description.
// Each "needs" is a regular expression that some command of the minimized scenario matches.
//
// A known failure suppresses nothing. It only gives a name to failures in the output of "make explore", and in the list of
// fixed seeds that fail.
type KnownFailure struct {
	Name     string // the file's name, without directory and extension
	Commands []string
	violates *regexp.Regexp
	needs    []*regexp.Regexp
}

// LoadKnownFailures reads the *.txt files in a directory, in the order of their names.
func LoadKnownFailures(dir string) ([]KnownFailure, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []KnownFailure
	for _, e := range entries {
		name, isScenario := strings.CutSuffix(e.Name(), ".txt")
		if !isScenario {
			continue
		}
		path := filepath.Join(dir, e.Name())
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		k, err := parseKnownFailure(name, string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, k)
	}
	return all, nil
}

func parseKnownFailure(name, text string) (KnownFailure, error) {
	k := KnownFailure{Name: name, Commands: ParseCommands(text)}
	hasCause := false
	for line := range strings.SplitSeq(text, "\n") {
		var err error
		switch key, pattern, _ := strings.Cut(line, ": "); key {
		case "# violates":
			k.violates, err = regexp.Compile("(?s)^(?:" + pattern + ")")
		case "# needs":
			var need *regexp.Regexp
			need, err = regexp.Compile(pattern)
			k.needs = append(k.needs, need)
		default:
			hasCause = hasCause || strings.HasPrefix(line, "# ")
		}
		if err != nil {
			return k, err
		}
	}
	if !hasCause || k.violates == nil || len(k.needs) == 0 || len(k.Commands) == 0 {
		return k, errors.New(`a known failure needs a comment with its cause, "# violates:", "# needs:" and commands`)
	}
	return k, nil
}

// Matches reports whether a run fails in the way that k describes. Unless the run is minimized, the commands that k
// needs may be there by coincidence.
func (k KnownFailure) Matches(r Result) bool {
	if len(r.Violations) == 0 || !k.violates.MatchString(r.Violations[0].ID+" "+r.Violations[0].What) {
		return false
	}
	isMissing := func(need *regexp.Regexp) bool { return !slices.ContainsFunc(r.Commands, need.MatchString) }
	return !slices.ContainsFunc(k.needs, isMissing)
}

// ClearlyMatchesKnownFailure reports whether a known failure explains a partly minimized run, and so few kinds of
// faults are left that this is unlikely to be a coincidence.
func ClearlyMatchesKnownFailure(known []KnownFailure, r Result) bool {
	const fewKinds = 4
	return len(FaultCommandNames(r.Commands)) <= fewKinds && MatchKnownFailure(known, r) != ""
}

// MatchKnownFailure returns the name of the known failure that describes a minimized run most specifically, or "" if
// none does.
func MatchKnownFailure(known []KnownFailure, r Result) string {
	var best KnownFailure
	for _, k := range known {
		if len(k.needs) > len(best.needs) && k.Matches(r) {
			best = k
		}
	}
	return best.Name
}
