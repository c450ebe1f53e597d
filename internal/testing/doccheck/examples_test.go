package doccheck

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCallbackGuideShowsRealTest checks that the code in docs/testing-callbacks.md is a test that package hatest runs.
func TestCallbackGuideShowsRealTest(t *testing.T) {
	tr := load(t)
	_, code, found := strings.Cut(tr.text["docs/testing-callbacks.md"], "```go\n")
	require.True(t, found)
	code, _, _ = strings.Cut(code, "```")
	require.Contains(t, tr.text["ha/hatest/example_test.go"], code)
}
