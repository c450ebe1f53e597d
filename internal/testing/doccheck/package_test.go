package doccheck

import (
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestPackageShipsLinkedFiles checks that the links in the documentation also resolve where the deb and the rpm install it.
func TestPackageShipsLinkedFiles(t *testing.T) {
	manifest, err := os.ReadFile("../../../.ci/package/nfpm.yaml")
	require.NoError(t, err)
	isShipped := func(name string) bool {
		return strings.HasPrefix(name, "docs/") || strings.Contains(string(manifest), "dst: /usr/share/doc/pgregent/"+name+",")
	}
	require.True(t, isShipped("README.md"))

	link := regexp.MustCompile(`\]\(([^)\s:#]+)[#)]`)
	for file, text := range load(t).text {
		if path.Ext(file) != ".md" || !isShipped(file) {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := path.Join(path.Dir(file), m[1])
			assert.True(t, isShipped(target), "%s links to %s, which .ci/package/nfpm.yaml does not install", file, target)
		}
	}
}
