package doccheck

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestCitations checks that the rules, hazards and documents that comments cite exist.
func TestCitations(t *testing.T) {
	tr := load(t)
	defined := map[string]bool{}
	heading := regexp.MustCompile(`(?m)^#{2,4} ([A-Z]\d+[a-z]?) `)
	for _, m := range heading.FindAllStringSubmatch(tr.text["docs/internals/hazards.md"]+tr.text["docs/internals/protocol.md"], -1) {
		defined[m[1]] = true
	}

	code := regexp.MustCompile(`\b[A-EGILR]\d{1,2}[a-z]?\b`)
	document := regexp.MustCompile(`[\w./-]*\w\.md\b`)
	check := func(file, comment string) {
		for _, cited := range code.FindAllString(comment, -1) {
			assert.True(t, defined[cited], "%s cites %s, which docs/internals/hazards.md and docs/internals/protocol.md do not define", file, cited)
		}
		for _, cited := range document.FindAllString(comment, -1) {
			assert.True(t, tr.has(cited), "%s cites %s, which does not exist", file, cited)
		}
	}
	for file, syntax := range tr.code {
		for _, comment := range syntax.Comments {
			check(file, comment.Text())
		}
	}
	for file, text := range tr.text {
		if !strings.HasSuffix(file, ".txt") {
			continue
		}
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "#") {
				check(file, line)
			}
		}
	}
}

// TestHazardsNameExistingTests checks the tests and scenarios that docs/internals/hazards.md lists under "Provoked by".
func TestHazardsNameExistingTests(t *testing.T) {
	tr := load(t)
	functions := map[string]bool{}
	for _, syntax := range tr.code {
		for _, decl := range syntax.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				functions[f.Name.Name] = true
			}
		}
	}
	paragraphs := regexp.MustCompile(`(?s)\*Provoked by\*.*?\n\n`).FindAllString(tr.text["docs/internals/hazards.md"]+"\n\n", -1)
	require.NotEmpty(t, paragraphs)
	for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(strings.Join(paragraphs, ""), -1) {
		name := m[1]
		isScenario := strings.Contains(tr.text["test/e2e/onewriter/scenarios_test.go"], `"`+name+`"`)
		assert.True(t, functions[name] || isScenario || tr.has(name), "docs/internals/hazards.md names %s, which does not exist", name)
	}
}
