package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestReference checks that the committed pages match the generated ones.
func TestReference(t *testing.T) {
	pages, err := renderPages("../../..")
	require.NoError(t, err)
	for name, want := range pages {
		got, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "reference", name))
		require.NoError(t, err)
		have := slices.Collect(strings.Lines(string(got)))
		for i, line := range slices.Collect(strings.Lines(want)) {
			require.True(t, i < len(have) && have[i] == line,
				"docs/reference/%s is old, run go run ./cmd/internal/docgen; line %d should be\n%s", name, i+1, line)
		}
		require.Len(t, string(got), len(want), "docs/reference/%s is old: run go run ./cmd/internal/docgen", name)
		require.Greater(t, strings.Count(want, "\n| "), 20, name)
		for line := range strings.Lines(want) {
			require.False(t, strings.HasPrefix(line, "| ") && strings.Contains(line, "|  |\n"),
				"%s: nothing describes %s", name, line)
		}
	}
}

// TestOpenAPIIsCurrent checks the committed description. Package test/openapi compares it with the real handlers.
func TestOpenAPIIsCurrent(t *testing.T) {
	want, err := openAPIDocument("../../..")
	require.NoError(t, err)
	have, err := os.ReadFile("../../../docs/reference/openapi.json")
	require.NoError(t, err)
	if want != string(have) {
		t.Error("docs/reference/openapi.json is old: run go run ./cmd/internal/docgen")
	}
}
