package doccheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// tree is the repository's Go code, documentation and scenarios. Both maps are keyed by the path from the root.
type tree struct {
	text map[string]string
	code map[string]*ast.File
}

var readTree = sync.OnceValues(func() (tree, error) {
	t := tree{text: map[string]string{}, code: map[string]*ast.File{}}
	root := os.DirFS("../../..")
	return t, fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && name == ".git" {
			return fs.SkipDir
		}
		ext := path.Ext(name)
		if ext != ".go" && ext != ".md" && ext != ".txt" {
			return nil
		}
		data, err := fs.ReadFile(root, name)
		t.text[name] = string(data)
		if err == nil && ext == ".go" {
			t.code[name], err = parser.ParseFile(token.NewFileSet(), name, data, parser.ParseComments|parser.SkipObjectResolution)
		}
		return err
	})
})

func load(t *testing.T) tree {
	t.Helper()
	tr, err := readTree()
	require.NoError(t, err)
	require.Contains(t, tr.text, "docs/internals/protocol.md")
	return tr
}

// has reports whether a file's path is name or ends in /name.
func (t tree) has(name string) bool {
	for p := range t.text {
		if strings.HasSuffix("/"+p, "/"+name) {
			return true
		}
	}
	return false
}
