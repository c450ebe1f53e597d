package ctl

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/format/yaml11"
)

// TestYAML checks that values survive a round trip. The text is also the same as Python's, unless that
// folds a line, or has a long key or an unusual character. testdata/python.py generates the cases.
func TestYAML(t *testing.T) {
	b, err := os.ReadFile("testdata/python.jsonl")
	require.NoError(t, err)
	writtenDifferently, longLine := regexp.MustCompile(`\\[nu]|"": |[^"]{123}`), regexp.MustCompile(`.{200}`)
	n := 0
	for line := range bytes.Lines(b) {
		var c struct {
			Value             any
			Block, Flow, JSON string
		}
		d := json.NewDecoder(bytes.NewReader(line))
		d.UseNumber()
		require.NoError(t, d.Decode(&c))
		for python, ours := range map[string]string{c.Block: FormatYAML(c.Value), c.Flow: yamlFlow(c.Value)} {
			got, _, err := yaml11.Read([]byte(ours), true)
			require.NoError(t, err, "%d: %s", n, ours)
			assert.Equal(t, c.JSON, pythonJSON(got), "%d: %s", n, ours)
			if !writtenDifferently.MatchString(c.JSON) && !longLine.MatchString(python) {
				assert.Equal(t, python, ours, "%d: %q", n, c.Value)
			}
		}
		require.Equal(t, c.JSON, pythonJSON(c.Value), "%d: %q", n, c.Value)
		n++
	}
	require.Greater(t, n, 200)
}

// TestReadDocument checks that documents are parsed as YAML 1.1, as in Python.
func TestReadDocument(t *testing.T) {
	for text, want := range map[string]any{
		"": nil, "~": nil, "null": nil, "on": true, "Yes": true, "off": false, "NO": false, "y": "y", "true": true,
		`"on"`: "on", "'1'": "1",
		"12": json.Number("12"), "010": json.Number("8"), "0x1F": json.Number("31"), "1_000": json.Number("1000"),
		"-5": json.Number("-5"), "+7": json.Number("7"), "0b11": json.Number("3"),
		"1:30": json.Number("90"), "-1:08": json.Number("-68"), "-0x1F": json.Number("-31"), "00": json.Number("0"),
		"0o17": "0o17", "08": "08", "1e3": "1e3", "1.5": json.Number("1.5"), "10.0": json.Number("10.0"),
		".5": json.Number("0.5"), "1.5e+3": json.Number("1500.0"),
		"5MB": "5MB", " 5MB ": "5MB", "all # and more": "all", "{a: on}": map[string]any{"a": true},
		"[1, off]": []any{json.Number("1"), false},
		"1: x":     map[string]any{"1": "x"}, "a: &x {b: 1}\nc: {<<: *x, d: 2}": map[string]any{
			"a": map[string]any{"b": json.Number("1")},
			"c": map[string]any{"b": json.Number("1"), "d": json.Number("2")}},
	} {
		got, _, err := yaml11.Read([]byte(text), true)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
	}
	for text, want := range map[string]string{
		"a: [": "line 1: ", "a: 1\nb: a: 1": "line 2: ", "a: &x [*x]": "line 1: nested too deeply",
		"--- 1\n--- 2": "line 2: only one YAML document", "a: 1\n? [1]\n: 2": "line 2: a mapping key must be a scalar",
		"a: 1\nb: 2026-01-01": "line 2: 2026-01-01 is a date", "[1,\n.inf]": "line 2: .inf is a number",
		"a: 1\nb: 0x_": "line 2: 0x_ is not a valid number",
	} {
		_, _, err := yaml11.Read([]byte(text), true)
		require.ErrorContains(t, err, want, text)
	}
}
