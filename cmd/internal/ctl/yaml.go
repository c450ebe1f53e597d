package ctl

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pgregent/pgregent/internal/format/pyvalue"
	"github.com/pgregent/pgregent/internal/format/yaml11"
)

// This file writes YAML exactly as Python's safe_dump does (PyYAML 6, allow_unicode, width 200), because users and
// their scripts expect patronictl's output. Go libraries format long lines, multi-line strings and characters outside
// the Basic Multilingual Plane differently.

// yamlWidth is the column after which lines are folded.
const yamlWidth = 200

const yamlLineBreaks = "\n\u0085\u2028\u2029"

//nolint:gochecknoglobals // compiled once
var (
	yamlChunkPattern = regexp.MustCompile(` +|[` + yamlLineBreaks + `]+|[^ ` + yamlLineBreaks + `]+`)
	// yamlNeedsDoubleQuotes matches strings that need double quotes: unprintable characters, or spaces next to line
	// breaks.
	yamlNeedsDoubleQuotes = regexp.MustCompile(`[^\n -~\x{85}\x{a0}-\x{fefe}\x{ff00}-\x{fffd}\x{10000}-\x{10fffe}]| [` +
		yamlLineBreaks + `]|[` + yamlLineBreaks + `] `)
	// yamlNeedsQuotes matches strings that need quotes. yamlNeedsQuotesInFlow matches those that need them only in flow
	// style.
	yamlNeedsQuotes = regexp.MustCompile(`^(?:---|\.\.\.|[-?](?: |$)|[ #,\[\]{}&*!|>'"%@` + "`" + `])|:(?: |$)| #| $|[` +
		yamlLineBreaks + `]`)
	yamlNeedsQuotesInFlow = regexp.MustCompile(`[,?\[\]{}:]`)
)

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// FormatYAML formats a mapping or list as a block-style document.
func FormatYAML(v any) string {
	var w yamlWriter
	w.writeBlock(v, "", 0)
	return w.String() + "\n"
}

// yamlFlow formats a mapping or list in flow style, folding long lines.
func yamlFlow(v any) string {
	w := yamlWriter{inFlowStyle: true}
	w.writeInline(v, 2)
	return w.String()
}

// yamlWriter builds YAML text and tracks the current column.
type yamlWriter struct {
	strings.Builder
	column      int
	inFlowStyle bool
}

func (w *yamlWriter) write(text string) {
	w.WriteString(text)
	if i := strings.LastIndexAny(text, yamlLineBreaks); i >= 0 {
		w.column, text = -1, text[i:]
	}
	w.column += utf8.RuneCountInString(text)
}

func newLine(indent int) string { return "\n" + strings.Repeat(" ", indent) }

// collectionLen returns the length of a mapping or list, and 0 for any other value.
func collectionLen(v any) int {
	switch v := v.(type) {
	case map[string]any:
		return len(v)
	case []any:
		return len(v)
	}
	return 0
}

// writeBlock writes the separator before, then v in block style. Subsequent lines are indented by indent.
func (w *yamlWriter) writeBlock(v any, before string, indent int) {
	w.write(before)
	if collectionLen(v) == 0 {
		w.writeInline(v, indent)
		return
	}
	next := ""
	list, _ := v.([]any)
	for _, e := range list {
		w.write(next + "-")
		w.writeBlock(e, " ", indent+2)
		next = newLine(indent)
	}
	m, _ := v.(map[string]any)
	for _, k := range sortedKeys(m) {
		w.write(next)
		next = newLine(indent)
		inner, separator := indent+2, " "
		if !w.writeKey(k, inner) {
			w.write(next)
		} else if collectionLen(m[k]) > 0 {
			if _, ok := m[k].([]any); ok {
				inner = indent
			}
			separator = newLine(inner)
		}
		w.write(":")
		w.writeBlock(m[k], separator, inner)
	}
}

// writeInline writes a scalar, or a collection in flow style.
func (w *yamlWriter) writeInline(v any, indent int) {
	switch v := v.(type) {
	case []any:
		w.write("[")
		for i, e := range v {
			w.writeItemSeparator(i, indent)
			w.writeInline(e, indent+2)
		}
		w.write("]")
	case map[string]any:
		w.write("{")
		for i, k := range sortedKeys(v) {
			w.writeItemSeparator(i, indent)
			if !w.writeKey(k, indent+2) {
				w.writeSpaceOrFold(" ", indent)
			}
			w.write(": ")
			w.writeInline(v[k], indent+2)
		}
		w.write("}")
	case string:
		w.writeText(v, indent, true)
	default:
		w.write(yamlScalar(v))
	}
}

// writeItemSeparator writes the separator before item i of a flow collection.
func (w *yamlWriter) writeItemSeparator(i, indent int) {
	if i == 0 {
		w.writeSpaceOrFold("", indent)
		return
	}
	w.write(",")
	w.writeSpaceOrFold(" ", indent)
}

// writeSpaceOrFold writes space, or a line break if the line is full.
func (w *yamlWriter) writeSpaceOrFold(space string, indent int) {
	if w.column > yamlWidth {
		space = newLine(indent)
	}
	w.write(space)
}

// writeKey writes a mapping key and reports whether it is a simple key, which needs no "?" indicator.
func (w *yamlWriter) writeKey(k string, indent int) bool {
	simple := k != "" && utf8.RuneCountInString(k) <= 122 && !strings.ContainsAny(k, yamlLineBreaks)
	if !simple {
		w.write("? ")
	}
	w.writeText(k, indent, !simple)
	return simple
}

// writeText writes a string in the plainest style that preserves its value. Lines are folded at single spaces, and a
// line break is written as an empty line.
func (w *yamlWriter) writeText(text string, indent int, fold bool) {
	quote := ""
	switch {
	case yamlNeedsDoubleQuotes.MatchString(text):
		w.writeDoubleQuoted([]rune(text), indent, fold)
		return
	case !yaml11.IsString(text), yamlNeedsQuotes.MatchString(text), w.inFlowStyle && yamlNeedsQuotesInFlow.MatchString(text):
		quote, text = "'", strings.ReplaceAll(text, "'", "''")
	}
	w.write(quote)
	pieces := yamlChunkPattern.FindAllString(text, -1)
	for i, p := range pieces {
		switch {
		case fold && p == " " && i > 0 && i < len(pieces)-1 && w.column > yamlWidth:
			p = newLine(indent)
		case strings.ContainsAny(p, yamlLineBreaks):
			if p[0] == '\n' {
				p = "\n" + p
			}
			p += strings.Repeat(" ", indent)
		}
		w.write(p)
	}
	w.write(quote)
}

// writeDoubleQuoted writes a double-quoted string. Lines are folded at spaces or next to escape sequences.
func (w *yamlWriter) writeDoubleQuoted(text []rune, indent int, fold bool) {
	w.write(`"`)
	wasEscaped := false
	for i, r := range text {
		escape := yamlEscape(r)
		w.write(escape)
		rest, width := text[i:], yamlWidth
		if escape != "" {
			rest, width = text[i+1:], yamlWidth+1
		}
		if fold && w.column > width && i > 0 && i < len(text)-1 && (r == ' ' || escape != "" || wasEscaped) {
			w.write(`\` + newLine(indent))
			if rest[0] == ' ' {
				w.write(`\`)
			}
		}
		if escape == "" {
			w.write(string(r))
		}
		wasEscaped = escape != ""
	}
	w.write(`"`)
}

// yamlEscape returns the escape sequence for r, or "" if it needs none.
func yamlEscape(r rune) string {
	i := slices.Index([]rune("\x00\a\b\t\n\v\f\r\x1b\"\\"+yamlLineBreaks[1:]), r)
	switch {
	case i >= 0:
		return `\` + `0abtnvfre"\NLP`[i:i+1]
	case r >= ' ' && r <= '~', r >= 0xa0 && r <= 0xfffd && r != 0xfeff:
		return ""
	case r <= 0xff:
		return fmt.Sprintf(`\x%02X`, r)
	case r <= 0xffff:
		return fmt.Sprintf(`\u%04X`, r)
	}
	return fmt.Sprintf(`\U%08X`, r)
}

// yamlScalar formats a scalar other than a string. As in Python, a JSON number with a fraction or exponent is a float.
func yamlScalar(v any) string {
	if v == nil {
		return "null"
	}
	n, _ := v.(json.Number)
	if !strings.ContainsAny(string(n), ".eE") {
		return fmt.Sprint(v)
	}
	f, err := n.Float64()
	switch {
	case err != nil && f < 0:
		return "-.inf"
	case err != nil:
		return ".inf"
	}
	text := pyvalue.FormatFloat(f)
	if !strings.Contains(text, ".") {
		text = strings.Replace(text, "e", ".0e", 1)
	}
	return text
}
