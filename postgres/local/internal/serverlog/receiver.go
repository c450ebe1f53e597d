package serverlog

import (
	"regexp"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/postgres/local/internal/fsutil"
)

// receiverErrorPattern matches the messages with which PostgreSQL gives up an attempt to stream.
var receiverErrorPattern = regexp.MustCompile(`^(streaming replication receiver .*could not connect|` +
	`could not connect to the primary server|could not start WAL streaming|could not receive (data from WAL stream|` +
	`database system identifier|timeline history)|database system identifier differs|highest timeline |` +
	`terminating walreceiver due to timeout|new timeline \d+ (forked off|is not a child))`)

// FileSizes returns the current size of each file that the server logs to.
func (l *Log) FileSizes() map[string]int64 {
	sizes := map[string]int64{l.path: fsutil.FileSize(l.path)}
	for _, file := range l.collectorFiles() {
		sizes[file] = fsutil.FileSize(file)
	}
	return sizes
}

// LastReceiverError returns the last error of the WAL receiver that was logged after the offsets, or "".
func (l *Log) LastReceiverError(offsets map[string]int64) string {
	for _, file := range append(l.collectorFiles(), l.path) {
		text, _ := readTail(file, offsets[file])
		completeLines := text[:strings.LastIndexByte(text, '\n')+1]
		for _, entry := range slices.Backward(parseFile(file, completeLines)) {
			if entry.Severity != "" && receiverErrorPattern.MatchString(entry.Message) {
				entry.Message, _, _ = strings.Cut(entry.Message, "\n")
				return entry.text()
			}
		}
	}
	return ""
}
