package ctl

import (
	"bytes"
	"strings"
)

// dumpHeader keeps what precedes the transaction in a script of tables. Its comments list the views and foreign keys that
// depend on the tables and that the script does not restore.
type dumpHeader struct {
	text       []byte
	isComplete bool
}

func (h *dumpHeader) Write(p []byte) (int, error) {
	if !h.isComplete {
		h.text, _, h.isComplete = bytes.Cut(append(h.text, p...), []byte("\nBEGIN;\n"))
	}
	return len(p), nil
}

// warnings returns each list with its heading.
func (h *dumpHeader) warnings() (lists []string) {
	for line := range strings.SplitSeq(string(h.text), "\n") {
		switch comment, isComment := strings.CutPrefix(line, "-- "); {
		case !isComment:
		case strings.HasPrefix(comment, " ") && len(lists) > 0:
			lists[len(lists)-1] += "\n" + comment
		default:
			lists = append(lists, strings.Replace(comment, "This script", "the dump", 1))
		}
	}
	return lists
}
