package docgen

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"

	"github.com/pgregent/pgregent/ha/health"
	"github.com/pgregent/pgregent/internal/problemcode"
	"github.com/pgregent/pgregent/problem"
)

const problemsIntroduction = "A member reports [problems](../errors.md#problem-codes). [`pgregent check`](../tasks/check.md) shows " +
	"each of them as a finding,\nand adds findings of its own. A report includes the specific cause and remedy; this page has the general ones.\n\n" +
	"The severity is that of the finding, unless the meaning names an exception. The last known problems of an unreachable\n" +
	"member are WARNINGs, because they may be out of date. So is a code that is not listed, such as that of a custom controller.\n"

// problemsPage returns the catalog of problems and findings. Each group of rows in package problemcode is a section.
func problemsPage(root string) (string, error) {
	paths, err := filepath.Glob(filepath.Join(root, "internal/problemcode/codes*.go"))
	if err != nil {
		return "", err
	}
	var groups []ast.Decl
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return "", err
		}
		groups = append(groups, file.Decls...)
	}
	p := newPage("Codes of problems and findings")
	p.writeText(problemsIntroduction)
	for _, decl := range groups {
		group := decl.(*ast.GenDecl)
		p.writeText("\n## %s\n\n", strings.TrimSuffix(unwrapParagraphs(group.Doc), "."))
		p.writeTableHeader("code", "severity", "meaning", "remedy")
		for _, spec := range group.Specs {
			writeProblemRow(p, spec.(*ast.ValueSpec))
		}
	}
	return p.String(), nil
}

func writeProblemRow(p *page, row *ast.ValueSpec) {
	code := problem.Code(strings.Trim(row.Values[0].(*ast.CallExpr).Args[0].(*ast.BasicLit).Value, `"`))
	// The links in the comments are relative to the root of the repository.
	text := strings.NewReplacer("\n", " ", "](docs/", "](../").Replace(strings.TrimSpace(row.Doc.Text()))
	meaning, remedy, _ := strings.Cut(text, " Remedy: ")
	if problemcode.Degrades(code) {
		meaning += " The member is [degraded](../concepts.md#glossary)."
	}
	severity := health.Severity(problemcode.Severity(code))
	if severity == health.SeverityOK {
		severity = "note"
	}
	p.writeRow(inlineCode(string(code)), strings.ToUpper(string(severity)), meaning, remedy)
}
