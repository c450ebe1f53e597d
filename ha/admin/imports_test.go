package admin_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestImports checks that a program that only operates clusters links neither a DCS backend nor the code of a member.
func TestImports(t *testing.T) {
	const module = "github.com/pgregent/pgregent/"
	forbidden := []string{"ha", "internal/agent", "internal/embedded", "postgres/local"}
	// Every DCS client and pgx is in another module, so a list of the permitted modules also covers future backends.
	permittedModules := []string{"github.com/pgregent/pgregent", "go.yaml.in/yaml/v3", "golang.org/x/sys"}

	const format = "{{if not .Standard}}{{.ImportPath}} {{.Module.Path}}{{end}}"
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", format, ".").Output()
	require.NoError(t, err)
	require.Contains(t, string(out), module+"ha/admin ")
	for line := range strings.Lines(string(out)) {
		path, from, _ := strings.Cut(strings.TrimSpace(line), " ")
		require.Contains(t, permittedModules, from, "package admin depends on %s", path)
		require.NotContains(t, forbidden, strings.TrimPrefix(path, module))
		require.NotContains(t, path, module+"dcs/", "package admin depends on a backend")
	}
}
