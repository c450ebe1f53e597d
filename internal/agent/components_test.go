package agent

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each component of a node modifies only its own fields, and reads only the capitalized fields of the others.
func TestComponentsOwnTheirFields(t *testing.T) {
	files, err := filepath.Glob("*.go")
	require.NoError(t, err)
	set := token.NewFileSet()
	var all []*ast.File
	structs := map[string]*ast.StructType{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(set, name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		all = append(all, f)
		ast.Inspect(f, func(n ast.Node) bool {
			if s, ok := n.(*ast.TypeSpec); ok {
				if body, ok := s.Type.(*ast.StructType); ok {
					structs[s.Name.Name] = body
				}
			}
			return true
		})
	}
	parts := map[string]string{} // component types by field name
	for _, whole := range []string{"Node", "base"} {
		for _, field := range structs[whole].Fields.List {
			if kind, ok := field.Type.(*ast.Ident); ok && len(field.Names) == 1 && structs[kind.Name] != nil {
				parts[field.Names[0].Name] = kind.Name
			}
		}
	}
	require.Greater(t, len(parts), 10)
	for _, f := range all {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Name.Name != "assemble" && fn.Name.Name != "NewOn" {
				for at, what := range reaches(fn, parts, structs) {
					t.Errorf("%v: %s reaches into another part: %s", set.Position(at), fn.Name.Name, what)
				}
			}
		}
	}
}

// reaches finds where a function writes a field of another component or reads one that is not capitalized.
func reaches(fn *ast.FuncDecl, parts map[string]string, structs map[string]*ast.StructType) map[token.Pos]string {
	own := ""
	if fn.Recv != nil {
		kind := fn.Recv.List[0].Type
		if p, ok := kind.(*ast.StarExpr); ok {
			kind = p.X
		}
		own = kind.(*ast.Ident).Name
	}
	found, written := map[token.Pos]string{}, map[ast.Expr]bool{}
	ast.Inspect(fn, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, left := range n.Lhs {
				written[left] = true
			}
		case *ast.IncDecStmt:
			written[n.X] = true
		case *ast.SelectorExpr:
			of, ok := n.X.(*ast.SelectorExpr)
			if !ok || parts[of.Sel.Name] == "" || parts[of.Sel.Name] == own {
				return true
			}
			if written[n] || !n.Sel.IsExported() && hasField(structs[parts[of.Sel.Name]], n.Sel.Name) {
				found[n.Pos()] = of.Sel.Name + "." + n.Sel.Name
			}
		}
		return true
	})
	return found
}

func hasField(s *ast.StructType, name string) bool {
	for _, field := range s.Fields.List {
		for _, n := range field.Names {
			if n.Name == name {
				return true
			}
		}
	}
	return false
}
