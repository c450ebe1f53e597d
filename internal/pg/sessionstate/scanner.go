package sessionstate

import (
	"bytes"
	"cmp"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	// maxSettings limits the names of custom settings that one session or function may mention.
	maxSettings = 1000
	// lookahead is how much of the text after a keyword is examined. A name that lies beyond it counts as computed.
	lookahead = 512
)

// Evidence is what SQL text shows about the state that it may create.
type Evidence struct {
	// Obstacle is the first one that was found, or empty.
	Obstacle Obstacle
	// MayReinterpret is set if a setting that affects literals has changed since the session first prepared a statement.
	MayReinterpret bool
	settings       map[string]bool // the names of custom settings
	calls          callSet
}

// Note records an obstacle, unless there is one already.
func (e *Evidence) Note(o Obstacle) { e.Obstacle = cmp.Or(e.Obstacle, o) }

// NoteSetting records that the session has used the setting with the given name.
func (e *Evidence) NoteSetting(name string) {
	name = strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' { // PostgreSQL folds only these letters.
			return r + 'a' - 'A'
		}
		return r
	}, name)
	switch {
	case name == "seed":
		e.Note(RandomSeed)
	case e.settings[name] || !strings.Contains(name, "."):
	case len(e.settings) >= maxSettings || len(name) > lookahead || strings.ContainsRune(name, utf8.RuneError):
		e.Note(ComputedSetting)
	case e.settings == nil:
		e.settings = map[string]bool{name: true}
	default:
		e.settings[name] = true
	}
}

// NoteValue collects the names of settings from a parameter's value, which a function might execute. The value is most likely data, so it
// is never an obstacle.
func (e *Evidence) NoteValue(value []byte) {
	if bytes.IndexByte(value, '.') < 0 {
		return
	}
	var found Evidence
	new(Scanner).Scan(&found, value, true)
	for name := range found.settings {
		if len(e.settings) < maxSettings/2 {
			e.NoteSetting(name)
		}
	}
}

// A callSet is a Bloom filter of the names of functions and languages. A false match can only cost a session its move.
type callSet [128]uint64

// A nameHash is the case-insensitive FNV-1a hash of a word.
type nameHash uint32

func hashName(word []byte) nameHash {
	h := nameHash(2166136261)
	for _, c := range word {
		h = (h ^ nameHash(c|0x20)) * 16777619
	}
	return h
}

func (c *callSet) add(h nameHash) {
	c[h>>6%128] |= 1 << (h % 64)
	c[h>>22%128] |= 1 << (h >> 16 % 64)
}

func (c *callSet) mayHave(h nameHash) bool {
	return c[h>>6%128]&(1<<(h%64)) != 0 && c[h>>22%128]&(1<<(h>>16%64)) != 0
}

// The patterns match the text that follows a keyword. A quote may be doubled, because the text may be inside a string.
const (
	identifier  = `(?:[\w$"]|[^\x00-\x7f])+`
	settingName = identifier + `(?:\s*\.\s*` + identifier + `)*`
	setScope    = `(?:(?:session|local)\s+)?`
	placeholder = `%[\d$]*[sIL]`
	endOfString = `(?:'+|\$\w*\$)\s*`
)

var (
	setTarget = regexp.MustCompile(`(?i)^\s*` + setScope + `(` + settingName + `)`)
	// computedTarget matches a name that format, || or concat completes, or that a comment or a Unicode escape hides.
	computedTarget = regexp.MustCompile(`(?i)^(?:\s+` + setScope + `(?:[\w."]*(?:` + placeholder + `|` + endOfString + `\|\|)|(?:[\w."]*\.)?` +
		endOfString + `,|u&)|\s*` + setScope + `(?:[\w"]+\s*\.\s*)*[\w"]*\s*(?:/\*|--)|'+\s*\|\||\s{200})`)
	firstArgument = regexp.MustCompile(`(?i)^"?\s*\([\s(]*(?:cast\s*\(\s*)?(?:'+(` + settingName + `)'+|\$(\d{1,4}))` +
		`(?:\s+as\s[\w ]+)?[\s)]*(?:::[\w ."]+)?[\s)]*(,?)`)
	callOrComment = regexp.MustCompile(`^"?\s*(?:\(|/\*|--|$)`)
	joinedTarget  = regexp.MustCompile(`(?i)^(?:\s+(?:session|local))?'+\s*,`)
	loadTarget    = regexp.MustCompile(`^\s+(?:'+[\w$/]|` + placeholder + `|'\s*\|\|)`)
	languageName  = regexp.MustCompile(`^\s+['"]*(\w+)`)
)

var isWordByte = func() (table [256]bool) {
	for c := range table {
		letter := c | 0x20
		table[c] = 'a' <= letter && letter <= 'z' || '0' <= c && c <= '9' || c == '_' || c >= 0x80
	}
	return table
}()

// A Scanner collects evidence from a text of any length, in bounded memory. It does not parse SQL. It reads strings and comments like
// code, because a function or a DO block can execute them. Its zero value is at the start of a text.
type Scanner struct {
	// NameParameters lists the parameters, counted from 1, that the text passes to set_config as a name.
	NameParameters []int

	rest        []byte // the end of the previous part, which lacked its lookahead
	isClause    bool   // a SET would belong to an UPDATE or ALTER
	joinsWords  bool   // the statement calls concat_ws
	followsWord bool   // no statement can begin here
}

// Scan adds the next part of the text to e.
func (s *Scanner) Scan(e *Evidence, text []byte, isLast bool) {
	if len(s.rest) > 0 {
		text = append(s.rest, text...)
	}
	limit := len(text)
	if !isLast {
		limit -= 2 * lookahead
	}
	i := 0
	for i < limit {
		c := text[i]
		if !isWordByte[c] {
			i++
			s.followsWord = s.followsWord && (c == ' ' || c == '\t' || c == '"')
			s.isClause = s.isClause && c != ';' && c != '='
			s.joinsWords = s.joinsWords && c != ';'
			continue
		}
		start, end := i, min(i+lookahead, len(text))
		for i < end && isWordByte[text[i]] {
			i++
		}
		s.scanWord(e, text[start:i], text[i:min(i+lookahead, len(text))])
	}
	s.rest = nil
	if i < len(text) {
		s.rest = bytes.Clone(text[i:])
	}
}

func (s *Scanner) scanWord(e *Evidence, word, after []byte) {
	mayBeginStatement := !s.followsWord && !s.isClause
	s.followsWord = true
	if next := bytes.TrimLeft(after, "\" \t\r\n"); len(next) > 0 && next[0] == '(' {
		e.calls.add(hashName(word))
	}
	var folded [len("pg_replication_origin_session_setup")]byte
	if len(word) > len(folded) || word[0] <= '9' {
		return
	}
	for i, c := range word {
		if folded[i] = c; c != '_' {
			folded[i] |= 0x20
		}
	}
	switch string(folded[:len(word)]) {
	case "update", "alter":
		s.isClause = true
	case "begin", "then", "else", "loop", "execute":
		s.isClause, s.followsWord = false, false
	case "concat_ws":
		s.joinsWords = true
	case "set", "reset":
		s.scanSet(e, after, mayBeginStatement)
	case "set_config":
		s.scanSetConfig(e, after)
	case "current_setting":
		// This finds a setting that matters even if nothing shows where it was set.
		if match := firstArgument.FindSubmatch(after); match != nil {
			e.NoteSetting(string(match[1]))
		}
	case "language":
		if match := languageName.FindSubmatch(after); match != nil {
			e.calls.add(hashName(match[1]))
		}
	case "load":
		if mayBeginStatement && loadTarget.Match(after) {
			e.Note(Library)
		}
	case "setseed":
		if callOrComment.Match(after) {
			e.Note(RandomSeed)
		}
	case "pg_replication_origin_session_setup":
		e.Note(Replication)
	}
}

func (s *Scanner) scanSet(e *Evidence, after []byte, mayBeginStatement bool) {
	if mayBeginStatement && (computedTarget.Match(after) || s.joinsWords && joinedTarget.Match(after)) {
		e.Note(ComputedSetting)
	}
	if !mayBeginStatement && bytes.IndexByte(after, '.') < 0 { // This spares most UPDATEs the pattern.
		return
	}
	if match := setTarget.FindSubmatch(after); match != nil {
		name := strings.ReplaceAll(strings.Join(strings.Fields(string(match[1])), ""), `"`, "")
		if mayBeginStatement || strings.Contains(name, ".") {
			e.NoteSetting(name)
		}
	}
}

func (s *Scanner) scanSetConfig(e *Evidence, after []byte) {
	switch match := firstArgument.FindSubmatch(after); {
	case match == nil || string(match[3]) != ",":
		if callOrComment.Match(after) {
			e.Note(ComputedSetting)
		}
	case match[1] != nil:
		e.NoteSetting(string(match[1]))
	case len(s.NameParameters) >= maxSettings:
		e.Note(ComputedSetting)
	default:
		number, _ := strconv.Atoi(string(match[2]))
		s.NameParameters = append(s.NameParameters, number)
	}
}
