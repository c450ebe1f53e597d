package pghba

import (
	"iter"
	"regexp"
	"slices"
	"strings"
)

// token is one element of a field's comma-separated list. The functions in this file follow PostgreSQL's hba.c.
type token struct {
	source string // as in the file
	text   string // without quotes
}

// field is a list of at least one token.
type field []token

var continuationPattern = regexp.MustCompile(`\\\r*\n`)

// logicalLines returns the lines of hba. A backslash at the end of a line joins it with the next, even within a token.
func logicalLines(hba string) iter.Seq[string] {
	return strings.Lines(continuationPattern.ReplaceAllString(hba, ""))
}

// tokenize splits a line into fields. Spaces inside quotes or directly after a list's comma do not separate fields.
func tokenize(line string) (fields []field) {
	line = strings.TrimRight(line, "\r\n")
	continuesList := false
	for {
		line = strings.TrimLeft(line, " \t\r,")
		if line == "" || line[0] == '#' {
			return fields
		}
		t := firstToken(line)
		if !continuesList {
			fields = append(fields, nil)
		}
		fields[len(fields)-1] = append(fields[len(fields)-1], t)
		line = line[len(t.source):]
		continuesList = strings.HasPrefix(line, ",")
	}
}

// firstToken returns the token with which line begins. Inside quotes, two quotes stand for one.
func firstToken(line string) token {
	var text []byte
	inQuotes := false
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case inQuotes && strings.HasPrefix(line[i:], `""`):
			text = append(text, c)
			i++
		case c == '"':
			inQuotes = !inQuotes
		case !inQuotes && strings.IndexByte(" \t\r,#", c) >= 0:
			return token{source: line[:i], text: string(text)}
		default:
			text = append(text, c)
		}
	}
	return token{source: line, text: string(text)}
}

// isQuoted reports whether the token begins with a quote. It is then not a keyword, a group or a file.
func (t token) isQuoted() bool { return t.source[0] == '"' }

// canonical returns a form that is the same for all spellings of the token, in a field with the given keywords. It has quotes
// only if they are needed. Quotes do not affect a regular expression, so it has none.
func (t token) canonical(keywords ...string) string {
	looksSpecial := slices.Contains(keywords, t.text) || strings.IndexAny(t.text, "+@") == 0
	switch {
	case strings.HasPrefix(t.text, "/"), looksSpecial && !t.isQuoted():
		return t.text
	case looksSpecial, t.text == "", strings.ContainsAny(t.text, "\" \t,#"):
		return quote(t.text)
	}
	return t.text
}

func quote(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// names returns the canonical forms of the field's tokens.
func (f field) names(keywords ...string) (names []string) {
	for _, t := range f {
		names = append(names, t.canonical(keywords...))
	}
	return names
}

// String returns the field as in the file.
func (f field) String() string {
	var sources []string
	for _, t := range f {
		sources = append(sources, t.source)
	}
	return strings.Join(sources, ",")
}

// joinFields returns the fields as in the file.
func joinFields(fields []field) string {
	var sources []string
	for _, f := range fields {
		sources = append(sources, f.String())
	}
	return strings.Join(sources, " ")
}

// splitFields returns the text of each field of a line. It drops the quotes, so it must not be used to decide who has access.
func splitFields(line string) (fields []string) {
	for _, f := range tokenize(line) {
		var texts []string
		for _, t := range f {
			texts = append(texts, t.text)
		}
		fields = append(fields, strings.Join(texts, ","))
	}
	return fields
}
