package zookeeper

import (
	"fmt"
	"path"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/pgregent/pgregent/dcs"
)

// pathOf returns the node path of a key. Bytes that ZooKeeper rejects are escaped as %XX, as is a '%' that would look
// like such an escape.
func (s *Store) pathOf(key string) (string, error) {
	if strings.Contains("/"+key+"/", "//") {
		return "", fmt.Errorf("%w: the key %q has an empty component, which ZooKeeper does not allow", dcs.ErrMalformed, key)
	}
	return s.prefix + "/" + escapePath(key), nil
}

// keyOf is the inverse of pathOf.
func (s *Store) keyOf(node string) string {
	return unescapePath(strings.TrimPrefix(node, s.prefix+"/"))
}

// escapePath escapes a key or a prefix.
func escapePath(path string) string {
	parts := strings.Split(path, "/")
	for i, p := range parts {
		parts[i] = escapePathPart(p)
	}
	return strings.Join(parts, "/")
}

func escapePathPart(part string) string {
	if part == "." || part == ".." {
		return strings.ReplaceAll(part, ".", "%2E")
	}
	var b strings.Builder
	for i := 0; i < len(part); {
		r, n := utf8.DecodeRuneInString(part[i:])
		_, escape := decodePercentEscape(part[i:])
		if escape || !isValidRune(r, n) {
			for _, c := range []byte(part[i : i+n]) {
				fmt.Fprintf(&b, "%%%02X", c)
			}
		} else {
			b.WriteString(part[i : i+n])
		}
		i += n
	}
	return b.String()
}

// isValidRune reports whether ZooKeeper accepts a character in a path. The server validates UTF-16, so it rejects
// characters above 0xffff as surrogates (org.apache.zookeeper.common.PathUtils).
func isValidRune(r rune, bytes int) bool {
	switch {
	case r == utf8.RuneError && bytes <= 1,
		r <= 0x1f, r >= 0x7f && r <= 0x9f, r >= 0xd800 && r <= 0xf8ff, r >= 0xfff0:
		return false
	}
	return true
}

func unescapePath(path string) string {
	var b strings.Builder
	for i := 0; i < len(path); i++ {
		if c, ok := decodePercentEscape(path[i:]); ok {
			b.WriteByte(c)
			i += 2
			continue
		}
		b.WriteByte(path[i])
	}
	return b.String()
}

// decodePercentEscape decodes a %XX escape at the start of text.
func decodePercentEscape(text string) (byte, bool) {
	if len(text) < 3 || text[0] != '%' {
		return 0, false
	}
	c, err := strconv.ParseUint(text[1:3], 16, 8)
	return byte(c), err == nil
}

// parentsOf returns the ancestors of a node, outermost first, excluding the root.
func parentsOf(node string) []string {
	var all []string
	for dir := path.Dir(node); dir != "/"; dir = path.Dir(dir) {
		all = append([]string{dir}, all...)
	}
	return all
}
