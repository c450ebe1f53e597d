package sqldump

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
)

// statement is an SQL statement, with the entry of pg_dump's table of contents to which it belongs.
type statement struct {
	Name
	kind  string // such as TABLE or FK CONSTRAINT
	owner string
	sql   string
	// hasUserConstant reports that the entry has a constant whose type may be a user's. Parsing it checks that type's domains.
	hasUserConstant bool
}

// scanner splits the output of pg_dump into statements. The comment that precedes an entry decides who runs its statements, so
// the scanner must not find one in a function's body, a string or a table's data.
type scanner struct {
	r     *bufio.Reader
	entry statement
}

var (
	entryPattern       = regexp.MustCompile(`^-- (?:Data for )?Name: (.*); Type: (.*); Schema: (.*); Owner: (.*?)(?:; Tablespace: .*)?\n`)
	entryFieldPattern  = regexp.MustCompile(`; (Type|Schema|Owner): `)
	dollarQuotePattern = regexp.MustCompile(`^\$(?:[A-Za-z_]\w*)?\$`)
	userCastPattern    = regexp.MustCompile(`^'::(\w+\.|")`) // pg_dump qualifies every type that is not built in.
)

// next returns the next statement, or io.EOF. After a COPY, the caller must read its data.
func (s *scanner) next() (statement, error) {
	var sql strings.Builder
	var state lexer
	for {
		line, err := s.r.ReadString('\n')
		if errors.Is(err, io.EOF) && sql.Len()+len(line) > 0 {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return statement{}, err
		}
		if sql.Len() == 0 && strings.ContainsAny(line[:1], "-\\\n") { // a comment, a command of psql or an empty line
			if m := entryPattern.FindStringSubmatch(line); m != nil {
				if len(entryFieldPattern.FindAllString(line, -1)) != 3 {
					return statement{}, fmt.Errorf("a name makes the entry %q ambiguous; %s", line, pgDumpRemedy)
				}
				s.entry = statement{Name: Name{Schema: m[3], Name: m[1]}, kind: m[2], owner: m[4]}
			}
			continue
		}
		sql.WriteString(line)
		if state.endsStatement(line) {
			s.entry.sql = strings.TrimSpace(sql.String())
			hasInitialState := s.entry.kind == "AGGREGATE" && strings.Contains(s.entry.sql, "INITCOND = ")
			s.entry.hasUserConstant = s.entry.hasUserConstant || state.hasUserCast || hasInitialState
			return s.entry, nil
		}
	}
}

// lexer tracks the constructs in which a semicolon does not end a statement. pg_dump never escapes a quote with a backslash.
type lexer struct {
	quote    string // what ends the current string or identifier
	depth    int    // of parentheses
	inAtomic bool   // in the body of an SQL function

	hasUserCast bool
}

func (l *lexer) endsStatement(line string) bool {
	if l.quote == "" && (strings.TrimSpace(line) == "BEGIN ATOMIC" || line == "END;\n") {
		l.inAtomic = line != "END;\n"
	}
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case l.quote != "":
			if strings.HasPrefix(line[i:], l.quote) {
				l.hasUserCast = l.hasUserCast || userCastPattern.MatchString(line[i:])
				i += len(l.quote) - 1
				l.quote = ""
			}
		case c == '\'' || c == '"':
			l.quote = line[i : i+1]
		case c == '$':
			l.quote = dollarQuotePattern.FindString(line[i:])
			i += max(0, len(l.quote)-1)
		case c == '(':
			l.depth++
		case c == ')':
			l.depth--
		}
	}
	return *l == lexer{hasUserCast: l.hasUserCast} && strings.HasSuffix(line, ";\n")
}

// copyData reads the data that follows a COPY statement.
type copyData struct {
	r    *bufio.Reader
	line []byte // the unread part
}

func (d *copyData) Read(p []byte) (n int, err error) {
	for n < len(p) {
		if len(d.line) == 0 {
			if d.line, err = d.r.ReadBytes('\n'); err != nil {
				return 0, fmt.Errorf("read the data: %v", err) // io.EOF would complete the COPY.
			}
			if string(d.line) == "\\.\n" {
				return n, io.EOF
			}
		}
		copied := copy(p[n:], d.line)
		n, d.line = n+copied, d.line[copied:]
	}
	return n, nil
}
