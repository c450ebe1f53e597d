// Package ctlcompare compares the output of pgregent with that of patronictl, whether it is recorded or live.
package ctlcompare

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/format/yaml11"
)

// foldedByPython lists the invocations that print YAML with a long or multi-line string, which pgregent keeps on one line.
var foldedByPython = []string{
	"waiting: list -f yaml",
	"waiting: list -e --format yaml waiting",
	"words: show-config",
	"words: edit-config -s ttl=31 --force",
	"words: edit-config -s long=null -p lines=x --force",
}

// RequireSameOutput fails the test unless both programs have printed the same for the arguments args on the test cluster scope. The
// few outputs that differ in the folding of YAML lines are compared by their content, and all others byte by byte.
func RequireSameOutput(t *testing.T, scope string, args []string, patronictl, pgregent string) {
	t.Helper()
	if slices.Contains(foldedByPython, scope+": "+strings.Join(args, " ")) {
		require.Equal(t, yamlContent(t, patronictl), yamlContent(t, pgregent), "patronictl %q", args)
		return
	}
	require.Equal(t, patronictl, pgregent, "patronictl %q", args)
}

// yamlContent returns what does not depend on line folding: the value of a YAML document, or the changed keys of a diff.
func yamlContent(t *testing.T, output string) any {
	t.Helper()
	if strings.HasPrefix(output, "--- \n") {
		return regexp.MustCompile(`(?m)^[-+] *\w+:`).FindAllString(output, -1)
	}
	// Python writes U+0085 as a line break, which reads back as a space. pgregent escapes it, and so keeps the value.
	value, _, err := yaml11.Read([]byte(strings.ReplaceAll(output, `\N`, " ")), true)
	require.NoError(t, err)
	return value
}
