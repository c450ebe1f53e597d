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

func atMost(b *testing.B, name string, value, target float64) {
	printVerdict(b, name, value, value <= target, fmt.Sprint("at most ", target))
}

func atLeast(b *testing.B, name string, value, target float64) {
	printVerdict(b, name, value, value >= target, fmt.Sprint("at least ", target))
}

func printVerdict(b *testing.B, name string, value float64, met bool, target string) {
	verdict := "ok"
	if !met {
		verdict = "MISSED"
		b.Fail()
	}
	fmt.Printf("%-66s %9.3f     %s: %s\n", name, value, target, verdict)
}
