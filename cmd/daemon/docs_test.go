package daemon

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestCommandsInDocs checks that the commands in the documentation exist and accept the options and arguments shown.
// TestRunbook in test/e2e/operate checks their effects.
func TestCommandsInDocs(t *testing.T) {
	files, err := filepath.Glob("../../docs/*.md")
	require.NoError(t, err)
	more, err := filepath.Glob("../../docs/*/*.md")
	require.NoError(t, err)
	files = append(append(files, more...), "../../README.md")
	block := regexp.MustCompile(`(?m)^ {4,}(?:\w*[$#] )?pgregent (.+?)(?: +#.*)?$`)
	inline := regexp.MustCompile("`pgregent ([^`]+)`")
	seen := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, m := range block.FindAllSubmatch(text, -1) {
			seen++
			checkCommand(t, file, string(m[1]), true)
		}
		for _, m := range inline.FindAllSubmatch(text, -1) {
			seen++
			checkCommand(t, file, strings.Join(strings.Fields(string(m[1])), " "), false)
		}
	}
	require.Greater(t, seen, 60, "too few commands found in the documentation")
}

// checkCommand parses a command line as the program would. Unless whole is set, arguments may be missing.
func checkCommand(t *testing.T, file, line string, whole bool) {
	t.Helper()
	quoted := regexp.MustCompile(`"[^"]*"|'[^']*'`)
	line = quoted.ReplaceAllStringFunc(line, func(s string) string { return strings.ReplaceAll(s, " ", "_") })
	line, _, _ = strings.Cut(line, " >")
	line, _, _ = strings.Cut(line, " |")
	words := strings.Fields(strings.NewReplacer("[", "", "]", "").Replace(line))
	root := Options{}.rootCommand(false, strings.NewReader(""), &bytes.Buffer{}, &bytes.Buffer{})
	command, rest, err := root.Find(words)
	if err != nil || command == root && len(words) > 0 && !strings.HasPrefix(words[0], "-") {
		t.Errorf("%s: pgregent %s: unknown command (%v)", file, line, err)
		return
	}
	if err := command.ParseFlags(rest); err != nil && (whole || !strings.Contains(err.Error(), "needs an argument")) {
		t.Errorf("%s: pgregent %s: %v", file, line, err)
		return
	}
	if err := command.ValidateArgs(command.Flags().Args()); err != nil && whole {
		t.Errorf("%s: pgregent %s: %v", file, line, err)
	}
}

// TestLinksInDocs checks that the documentation's relative links and their anchors resolve.
func TestLinksInDocs(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)\s:]+)\)`)
	heading := regexp.MustCompile(`(?m)^#+ (.+)$`)
	odd := regexp.MustCompile(`[^\w\- ]`)
	seen := 0
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md"} {
		files, err := filepath.Glob("../../" + pattern)
		require.NoError(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, m := range link.FindAllStringSubmatch(string(text), -1) {
				seen++
				path, anchor, _ := strings.Cut(m[1], "#")
				to := file
				if path != "" {
					to = filepath.Join(filepath.Dir(file), path)
				}
				if anchor == "" {
					require.FileExists(t, to, "%s links to %s", file, m[1])
					continue
				}
				there, err := os.ReadFile(to)
				require.NoError(t, err, "%s links to %s", file, m[1])
				var anchors []string
				for _, h := range heading.FindAllStringSubmatch(string(there), -1) {
					words := odd.ReplaceAllString(strings.ToLower(h[1]), "")
					anchors = append(anchors, strings.ReplaceAll(words, " ", "-"))
				}
				require.Contains(t, anchors, anchor, "%s links to %s", file, m[1])
			}
		}
	}
	require.Greater(t, seen, 30)
}
