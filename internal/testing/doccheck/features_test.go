package doccheck

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestControllerLinksOnlyItsFeatures checks that a program links an optional feature of postgres/local only if it imports
// that feature's package.
func TestControllerLinksOnlyItsFeatures(t *testing.T) {
	const local = modulePath + "/postgres/local"
	implementations := map[string][]string{
		local + "/restore": {"copies"},
		local + "/upgrade": {"upgrade"},
		local + "/prewarm": {"prewarm"},
		local + "/probe":   {"probe", "indicators", "verify"},
	}
	for _, imported := range []string{local, local + "/restore", local + "/upgrade", local + "/prewarm", local + "/probe"} {
		list := exec.CommandContext(t.Context(), "go", "list", "-deps", imported)
		list.Stderr = t.Output()
		output, err := list.Output()
		require.NoError(t, err)
		linked := strings.Fields(string(output))
		for feature, names := range implementations {
			for _, name := range names {
				isLinked := slices.Contains(linked, local+"/internal/"+name)
				require.Equal(t, feature == imported, isLinked, "whether %s links %s", imported, name)
			}
		}
	}
}
