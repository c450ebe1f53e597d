package serverlog

import (
	"strings"
	"time"
)

// LastReplayedTransaction returns when the last transaction of a finished recovery ended, or zero if the log names none. The
// server must log in English, to stderr, and with a time zone whose offset is whole hours.
func LastReplayedTransaction(log string) time.Time {
	_, rest, _ := strings.Cut(log, "last completed transaction was at log time ")
	text, _, _ := strings.Cut(rest, "\n")
	at, _ := time.Parse("2006-01-02 15:04:05.999999-07", text)
	return at
}
