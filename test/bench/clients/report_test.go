package clients

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// parseNumber returns the number that the pattern's first group matches.
func parseNumber(b *testing.B, pattern *regexp.Regexp, text string) float64 {
	match := pattern.FindStringSubmatch(text)
	require.NotNil(b, match, "no match for %s in:\n%s", pattern, text)
	value, err := strconv.ParseFloat(match[1], 64)
	require.NoError(b, err)
	return value
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// printFigure prints the median and the range of the values.
func printFigure(name, unit string, values []float64) {
	fmt.Printf("%-66s %9.3f %-3s (%.3f to %.3f)\n", name, median(values), unit, slices.Min(values), slices.Max(values))
}

func atMost(name string, value, target float64) {
	printVerdict(name, value, value <= target, fmt.Sprint("at most ", target))
}

func atLeast(name string, value, target float64) {
	printVerdict(name, value, value >= target, fmt.Sprint("at least ", target))
}

// missedTarget makes the process exit with an error. Failing the benchmark instead would bury its figures under the logs of
// every member and client.
var missedTarget bool

func printVerdict(name string, value float64, met bool, target string) {
	verdict := "ok"
	if !met {
		verdict = "MISSED"
		missedTarget = true
	}
	fmt.Printf("%-66s %9.3f     %s: %s\n", name, value, target, verdict)
}
