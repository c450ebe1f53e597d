package doccheck

import (
	"cmp"
	"go/ast"
	"go/token"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestMessagesAreDocumented checks that docs/errors.md explains every warning and error that a node logs, and lists no
// message that the code has lost.
func TestMessagesAreDocumented(t *testing.T) {
	tr := load(t)
	// The sections before this heading explain PostgreSQL's own messages.
	_, page, found := strings.Cut(tr.text["docs/errors.md"], "\n## Nobody leads")
	require.True(t, found)
	documented := map[string]bool{}
	for _, row := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(page, -1) {
		documented[row[1]] = true
	}

	testCode := regexp.MustCompile(`_test\.go$|^(examples|test|internal/(sim|testserver))/|test/[^/]*$`)
	var literals strings.Builder
	for file, syntax := range tr.code {
		if testCode.MatchString(file) {
			continue
		}
		ast.Inspect(syntax, func(n ast.Node) bool {
			if text := loggedWarning(n); text != "" {
				assert.True(t, documented[text], "%s logs %q: add it to docs/errors.md, with the remedy", file, text)
			}
			text := literal(n)
			if text != "" {
				literals.WriteString(text + "\n")
			}
			return text == ""
		})
	}
	for text := range documented {
		exists := strings.Contains(literals.String(), strings.Trim(text, "…"))
		assert.True(t, exists, "docs/errors.md lists %q, which is not in the code", text)
	}
}

// loggedWarning returns the message if n is a call of a Warn or Error method.
func loggedWarning(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok || len(call.Args) == 0 {
		return ""
	}
	if f, ok := call.Fun.(*ast.SelectorExpr); ok && (f.Sel.Name == "Warn" || f.Sel.Name == "Error") {
		return literal(call.Args[0])
	}
	return ""
}

var formatVerb = regexp.MustCompile(`%[-+# 0]*(\[\d+\])?[\d.]*[a-zA-Z]`)

// literal returns the text of a string literal or concatenation, with an ellipsis in place of each variable part.
func literal(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(n.Value); err == nil && n.Kind == token.STRING {
			return formatVerb.ReplaceAllString(text, "…")
		}
	case *ast.BinaryExpr:
		x, y := literal(n.X), literal(n.Y)
		if n.Op == token.ADD && x+y != "" {
			return cmp.Or(x, "…") + cmp.Or(y, "…")
		}
	}
	return ""
}
